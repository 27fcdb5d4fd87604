//! The server side of the Redis serialization protocol (RESP2 and RESP3).
//!
//! This module is pure: it uses no clock, randomness or I/O.

mod parser;
mod reply;

pub(super) use parser::{CommandLimits, CommandReader, RawCommand};
pub(super) use reply::{ProtocolVersion, Reply};
