//! The feeds that other modules read from the engine: local commits, log entries, keys to query peers about,
//! and the last states of ended sessions.

pub(super) mod commits;
pub(super) mod ended_cache;
pub(super) mod keys;
mod log;

pub use commits::CommitFeed;
pub use keys::KeyFeed;
pub use log::Beyond;
