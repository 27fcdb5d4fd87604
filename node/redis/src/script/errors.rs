//! Errors that are raised inside a script, and their conversion to error replies.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use mlua::{Lua, Value};

/// The name that Redis gives to every compiled Lua script (a *chunk*, in Lua's terms). It appears in error
/// messages.
pub(super) const SCRIPT_CHUNK_NAME: &str = "@user_script";

/// A script error whose message already starts with a Redis error code, such as `WRONGTYPE`. Unlike other
/// script errors, it does not get the prefix `ERR`.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct RedisError(String);

pub(super) fn redis_error(message: impl Into<String>) -> mlua::Error {
    mlua::Error::external(RedisError(message.into()))
}

/// Creates an error for a Rust function that a Lua script has called. Like Lua's own errors, the message
/// starts with the script's line number.
pub(super) fn error_with_script_line(lua: &Lua, message: impl std::fmt::Display) -> mlua::Error {
    mlua::Error::runtime(match script_line_at_stack_level(lua, 1) {
        Some(line) => format!("user_script:{line}: {message}"),
        None => message.to_string(),
    })
}

/// Returns the current line of the stack frame at `level`, or `None` if that frame does not belong to the
/// script.
fn script_line_at_stack_level(lua: &Lua, level: usize) -> Option<usize> {
    lua.inspect_stack(level, |frame| {
        frame.current_line().filter(|_| frame.source().source.as_deref() == Some(SCRIPT_CHUNK_NAME))
    })?
}

/// Returns an error's message, without the traceback that mlua adds.
pub(super) fn error_message(error: &mlua::Error) -> String {
    match error {
        mlua::Error::CallbackError { cause, .. } => error_message(cause),
        mlua::Error::RuntimeError(text)
        | mlua::Error::MemoryError(text)
        | mlua::Error::SyntaxError { message: text, .. } => text.clone(),
        other => other.to_string(),
    }
}

fn is_redis_error(error: &mlua::Error) -> bool {
    match error {
        mlua::Error::CallbackError { cause, .. } => is_redis_error(cause),
        other => other.downcast_ref::<RedisError>().is_some(),
    }
}

/// Converts an error that a script has caught with `pcall` to the value that the script receives. As in Redis
/// 7.0, the error of a Redis command becomes a plain string.
pub(super) fn convert_caught_error(lua: &Lua, error: Value) -> mlua::Result<Value> {
    match &error {
        Value::Error(error) => lua.create_string(error_message(error)).map(Value::String),
        Value::Table(table) => match table.raw_get("err")? {
            text @ Value::String(_) => Ok(text),
            _ => Ok(error),
        },
        _ => Ok(error),
    }
}

/// Handles an error that the script did not catch. Lua calls this function before it unwinds the stack.
/// Returns a table with the `text` of the error reply and the script's current `line`.
pub(super) fn handle_uncaught_error(lua: &Lua, error: Value) -> mlua::Result<mlua::Table> {
    /// The maximum number of Lua stack frames to search for the line at which the script failed. A small
    /// number is enough, because library functions add only a few frames above the script's frame.
    const SEARCHED_STACK_FRAMES_MAX: usize = 8;

    let text = match &error {
        Value::Error(error) if is_redis_error(error) => error_message(error),
        Value::Error(error) => format!("ERR {}", error_message(error)),
        Value::Table(table) => match lua.coerce_string(table.raw_get("err")?)? {
            Some(text) => text.to_string_lossy(),
            None => "ERR unknown error".to_owned(),
        },
        Value::String(text) => format!("ERR {}", text.to_string_lossy()),
        other => format!("ERR {}", other.to_string()?),
    };
    let report = lua.create_table()?;
    report.raw_set("text", text)?;
    report.raw_set(
        "line",
        (1..=SEARCHED_STACK_FRAMES_MAX).find_map(|level| script_line_at_stack_level(lua, level)),
    )?;
    Ok(report)
}
