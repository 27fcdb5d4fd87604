//! Lua 5.1 scripts (`EVAL`), with the libraries, conversions and error messages of Redis 7.0.

mod cache;
mod errors;
mod interpreter;
mod key_usage;
mod library;
mod limits;
mod shebang;
mod slots;
#[cfg(test)]
mod tests;
mod values;

use std::fmt::Write as _;

pub(crate) use cache::ScriptCache;
pub(crate) use interpreter::{ScriptInvocation, check_syntax, run_script, try_small_script};
pub(crate) use key_usage::find_calls_on_first_key;
pub(crate) use limits::{ScriptDeadline, TRANSACTION_EXECUTION_TIME_MAX};
pub(crate) use slots::{ScriptConcurrencyLimiter, ScriptExecutionPermit};

/// The memory limit of a Lua script, in bytes. The same limit applies separately to the script's reply, and
/// to each buffer that a library such as `cjson` builds outside Lua's heap.
const SCRIPT_MEMORY_BYTES_MAX: usize = 32 << 20;

/// Returns the SHA-1 hash of `text` in hexadecimal. Redis uses this hash to identify scripts, and it is not
/// used for security.
pub(crate) fn sha1_hex(text: &[u8]) -> String {
    let hash = ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, text);
    hash.as_ref().iter().fold(String::with_capacity(40), |mut hex, byte| {
        let _ = write!(hex, "{byte:02x}");
        hex
    })
}
