//! The server side of the Redis serialization protocol (RESP2 and RESP3).
//!
//! This module is pure: it uses no clock, randomness or I/O.

mod read;
mod reply;

pub(super) use read::{Limits, Parts, Reader};
pub(super) use reply::{Reply, Version};
