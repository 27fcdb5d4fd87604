//! What the rest of the node follows: this node's commits, the log, keys of records to ask peers
//! about, and how ended sessions were.

pub(super) mod commits;
pub(super) mod ended_cache;
pub(super) mod keys;
mod log;

pub use commits::CommitFeed;
pub use keys::KeyFeed;
pub use log::Beyond;
