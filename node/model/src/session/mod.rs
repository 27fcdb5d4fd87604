//! The session CRDT, with its merge function and encoding.
//!
//! See `docs/internals/sessions.md` for the data model, and `laws` for its property tests.
//!
//! This module is pure: it uses no clock, randomness or I/O.

pub(crate) mod attempts;
pub mod auth;
pub mod birth;
pub mod body;
pub(crate) mod carry_over;
mod causality;
pub mod codec;
pub mod counter;
pub mod dot;
pub(crate) mod durations;
pub(crate) mod early_collection;
pub mod epoch;
pub mod generation;
#[cfg(any(test, feature = "testing"))]
pub mod history;
pub mod hlc;
#[doc(hidden)]
pub mod identity;
pub mod key;
pub(crate) mod last_user;
mod late_attempts;
pub(crate) mod late_delete;
#[cfg(test)]
mod laws;
pub mod limits;
#[doc(hidden)]
pub mod owner;
pub mod presence;
#[doc(hidden)]
pub mod pruning;
pub(crate) mod redating;
pub(crate) mod redis_login;
pub mod register;
pub mod rename;
pub mod replays;
mod reserved;
pub mod retention;
pub mod retired;
pub mod revocation;
pub mod rotation;
pub mod secret;
pub mod stamp;
pub mod state;
pub(crate) mod ttl_refresh;
pub mod value;
pub mod varint;
pub(crate) mod versions;
pub mod view;
mod view_metadata;

pub use auth::{AuthState, AuthStateView};
pub use birth::CreationMetadata;
pub use body::LiveSessionBody;
pub use codec::{DecodeError, DecodeLimits, UndecodedSessionFieldCounts};
pub use counter::Counter;
pub use dot::{Dot, Origin, ReplicaId, VersionVector};
pub use epoch::GlobalLogoutVector;
pub use generation::RedisKeyGeneration;
pub use hlc::Hlc;
pub use key::{Key, Partition};
pub use limits::SessionLimits;
pub use presence::{Members, SetMemberPresence};
pub use register::{Register, RegisterWrite};
pub use replays::{InvalidatedIdUse, InvalidatedIdUses};
pub use retired::RetiredOrigins;
pub use revocation::Revocation;
pub use rotation::{ReplacedId, Rotation, SessionIdStatus};
pub use secret::SessionIdSecretHash;
pub use stamp::Stamp;
pub use state::{Session, SessionState, SessionValidity};
pub use value::{AttributeRef, AttributeRefs, SessionFieldName, Value, ValueKind, ValueView};
pub use view::SessionView;

#[doc(hidden)]
pub use crate::compat::session::*;
