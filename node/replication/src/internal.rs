//! Unstable. What only Sojourn's own crates may use. No release freezes it.

pub use crate::driver::ack_waiters::RegionAck;
pub use crate::driver::commands::{
    CommandAccess, CommandCallback, CommandOutcome, ExecutedCommands, RedisCommandHandler,
};
