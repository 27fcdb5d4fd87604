//! Principals and policies: the state that applies to more than one session.
//!
//! Logouts and policies are records in the global partition, which every node has. Session lists are stored with their
//! sessions. All have the structure of sessions, so the same code merges, logs and repairs them.
//!
//! This module is pure: it uses no clock, randomness or I/O.

pub(crate) mod admission;
#[doc(hidden)]
pub mod decision;
#[doc(hidden)]
pub mod end_marker;
pub mod ends;
pub mod entry;
pub(crate) mod erasure;
mod erasure_marker;
pub(crate) mod last_backup;
pub(crate) mod list_shard;
pub(crate) mod login_history;
pub mod period;
pub mod policy;
pub mod principal;
pub(crate) mod provider_claim;
#[doc(hidden)]
pub mod provider_index;
pub mod provider_logout;
pub(crate) mod scan_progress;
#[cfg(test)]
mod testing;
pub(crate) mod vacancy;

pub use ends::{EndedSessions, sessions_ended_by_write};
pub use entry::SessionListEntry;
pub use policy::{NamespacePolicy, SessionLimitAction};
pub use principal::{Principal, SessionEndCause};

#[doc(hidden)]
pub use crate::compat::directory::*;
