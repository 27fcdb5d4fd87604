//! The feeds that other modules read from the engine: local commits, log entries, keys to query peers about,
//! and the last states of ended sessions.

pub(crate) mod catch_up;
pub(super) mod commits;
pub(super) mod ended_cache;
mod endings;
mod expiries;
pub(super) mod key_feed;
mod log;
pub(super) mod repairs;

use std::sync::Arc;

use super::shared::EngineShared;

pub use commits::CommitFeed;
pub use key_feed::RecordKeyReceiver;
pub use log::UnreadEntries;

/// Reports what has changed: commits, log entries, ended sessions, and keys that need a lookup on peers.
pub struct Feeds {
    pub(super) shared: Arc<EngineShared>,
}
