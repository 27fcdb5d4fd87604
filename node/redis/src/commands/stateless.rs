//! The commands that use neither keys nor connection state.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use bytes::Bytes;

use super::arguments::wrong_arity_error;
use crate::error::CommandResult;
use crate::protocol::Reply;

/// Runs `PING`, `ECHO` or `TIME`, and returns `None` for any other command. These commands need no connection
/// state, so scripts can call them too.
pub(crate) fn run_stateless_command(name: &str, parts: &[Bytes], now_ms: u64) -> Option<CommandResult> {
    Some(match (name, parts) {
        ("ping", []) => Ok(Reply::simple_string("PONG")),
        ("ping" | "echo", [message]) => Ok(Reply::BulkString(message.clone())),
        ("ping", _) => wrong_arity_error(name),
        ("time", _) => {
            let time = [now_ms / 1_000, now_ms % 1_000 * 1_000];
            Ok(Reply::Array(time.map(|part| Reply::bulk(part.to_string())).into()))
        }
        _ => return None,
    })
}
