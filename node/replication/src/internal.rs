//! Unstable. What only Sojourn's own crates may use. No release freezes it.

pub use crate::broadcast::ChannelKind;
pub use crate::commit::{INTENT_BYTES_MAX, Intent, StagedWrite};
pub use crate::driver::ack_waiters::RegionAck;
pub use crate::driver::commands::{
    CommandAccess, CommandCallback, CommandOutcome, ExecutedCommands, RedisCommandHandler,
};
pub use crate::driver::commits::{CommitKeys, CommitObserver, CommitOutcome, CommitWatch, StagedKeys};
pub use crate::driver::redis_peers::{NEIGHBOR_WAIT_MAX, NeighborUpdateError, Receipt, RedisPeerHandler};
pub use crate::fetch::NearestRecords;
pub use crate::neighbor_update::{NeighborUpdate, SubscriptionChange, SubscriptionKind};
