//! The change feed's logic: derives events from log entries, and tracks each reader's position.
//!
//! The gRPC front end's `feed` module reads the log and the records, and leaves all decisions to the
//! functions here. They depend only on a fragment, a session state and the time.
//!
//! This module is pure: it uses no clock, randomness or I/O.

mod additions;
mod event;
mod expiry;
mod explain;
mod frontier;
mod progress;
mod write_history;

pub use additions::explain_counter_and_set_writes;
pub use event::{ContentChanges, SetChange, WriteEvent, WriteEventKind, derive_event, new_user_generation};
pub use expiry::{ExpiryStatus, expiry_status};
pub use explain::{
    ExplainedWrite, WriteKind, WriteResolution, explain_principal_logout, explain_session_writes,
    explain_writes_of_ended_session, sort_by_time,
};
pub use frontier::ExpiryEventPosition;
pub use progress::{ChangeFeedReaderProgress, DeliveryDecision};
pub use write_history::explain_writes_from_log;

#[doc(hidden)]
pub use crate::compat::feed::*;
