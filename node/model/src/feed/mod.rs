//! The change feed's logic: derives events from log entries, and tracks each reader's position.
//!
//! `api/feed` reads the log and the records, and leaves all decisions to the functions here. They depend only
//! on a fragment, a session state and the time.
//!
//! This module is pure: it uses no clock, randomness or I/O.

mod additions;
mod expiry;
mod explain;
mod frontier;
mod journal;
mod judge;
mod progress;

pub use additions::additions;
pub use expiry::{Due, due};
pub use explain::{KnownWrite, Verdict, WriteKind, end_by_principal, explain, explain_ended, sort};
pub use frontier::Frontier;
pub use journal::journal;
pub use judge::{Changed, Happened, SetChange, Told, judge};
pub use progress::{Offer, Progress};
