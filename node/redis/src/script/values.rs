//! Converts between replies and Lua values, following the RESP2 rules of Redis.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use bytes::Bytes;
use mlua::{Lua, Table, Value};

use super::{SCRIPT_MEMORY_BYTES_MAX, limits};
use crate::number::{format_double, truncate_to_i64};
use crate::protocol::Reply;

/// The maximum nesting depth of a script's reply. The limit also prevents infinite recursion on a table that
/// contains itself.
const REPLY_DEPTH_MAX: usize = 64;

/// Converts an argument of `redis.call` to bytes. Returns `None` unless it is a string or a number.
pub(super) fn to_command_argument(value: &Value) -> Option<Vec<u8>> {
    match value {
        Value::String(text) => Some(text.as_bytes().to_vec()),
        other => Some(format_double(as_number(other)?).into_bytes()),
    }
}

/// Returns a Lua number as an `f64`, or `None` if `value` is not a number. Lua 5.1 has one number type, but
/// mlua exposes it as either an integer or a float.
pub(super) fn as_number(value: &Value) -> Option<f64> {
    match value {
        Value::Integer(number) => Some(*number as f64),
        Value::Number(number) => Some(*number),
        _ => None,
    }
}

pub(super) fn reply_to_lua(lua: &Lua, reply: &Reply) -> mlua::Result<Value> {
    limits::check_limits(lua)?;
    let sequence = |items: &mut dyn Iterator<Item = &Reply>| {
        let table = lua.create_table_with_capacity(items.size_hint().0, 0)?;
        for item in items {
            table.raw_push(reply_to_lua(lua, item)?)?;
        }
        Ok(Value::Table(table))
    };
    match reply {
        Reply::SimpleString(word) => lua.create_table_from([("ok", word.as_ref())]).map(Value::Table),
        Reply::Error(message) => lua.create_table_from([("err", message.as_str())]).map(Value::Table),
        Reply::Integer(number) => Ok(Value::Number(*number as f64)),
        Reply::BulkString(bytes) => lua.create_string(bytes).map(Value::String),
        Reply::VerbatimString(text) => lua.create_string(text).map(Value::String),
        // A Lua `nil` would end the array that contains it.
        Reply::Nil | Reply::NilArray => Ok(Value::Boolean(false)),
        Reply::Array(items) | Reply::Set(items) | Reply::Push(items) => sequence(&mut items.iter()),
        Reply::Double(number) => lua.create_string(format_double(*number)).map(Value::String),
        Reply::Map(entries) | Reply::Pairs(entries) => {
            sequence(&mut entries.iter().flat_map(|(name, value)| [name, value]))
        }
    }
}

/// Converts a script's return value to a reply.
pub(super) fn lua_to_reply(lua: &Lua, value: &Value) -> mlua::Result<Reply> {
    ReplyBuilder { lua, bytes_left: SCRIPT_MEMORY_BYTES_MAX }.build_from_value(value, 0)
}

/// Builds a reply from a Lua value, and limits the reply's size. The limit is needed because a small Lua
/// value can produce a huge reply, by referring to the same string or table many times.
struct ReplyBuilder<'a> {
    lua: &'a Lua,
    bytes_left: usize,
}

impl ReplyBuilder<'_> {
    fn count_bytes_against_limit(&mut self, bytes: usize) -> mlua::Result<()> {
        self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or_else(|| {
            mlua::Error::runtime(format!("the script's reply is larger than {SCRIPT_MEMORY_BYTES_MAX} bytes"))
        })?;
        Ok(())
    }

    fn build_from_value(&mut self, value: &Value, depth: usize) -> mlua::Result<Reply> {
        limits::check_limits(self.lua)?;
        self.count_bytes_against_limit(size_of::<Reply>())?;
        Ok(match value {
            Value::Boolean(true) => Reply::Integer(1),
            Value::String(text) => {
                let bytes = text.as_bytes();
                self.count_bytes_against_limit(bytes.len())?;
                Reply::BulkString(Bytes::copy_from_slice(&bytes))
            }
            Value::Table(_) if depth == REPLY_DEPTH_MAX => {
                return Err(mlua::Error::runtime("reached lua stack limit"));
            }
            Value::Table(table) => self.build_from_table(table, depth + 1)?,
            other => as_number(other).map_or(Reply::Nil, |number| Reply::Integer(truncate_to_i64(number))),
        })
    }

    fn read_string_field(&mut self, table: &Table, name: &str) -> mlua::Result<Option<String>> {
        let Value::String(text) = table.raw_get(name)? else { return Ok(None) };
        let text = text.to_string_lossy();
        self.count_bytes_against_limit(text.len())?;
        Ok(Some(text))
    }

    fn build_from_table(&mut self, table: &Table, depth: usize) -> mlua::Result<Reply> {
        if let Some(message) = self.read_string_field(table, "err")? {
            return Ok(Reply::Error(message));
        }
        if let Some(word) = self.read_string_field(table, "ok")? {
            return Ok(Reply::SimpleString(word.into()));
        }
        if let Some(number) = as_number(&table.raw_get("double")?) {
            return Ok(Reply::bulk(format_double(number)));
        }
        if let Some(digits) = self.read_string_field(table, "big_number")? {
            return Ok(Reply::bulk(digits));
        }
        if let Value::Table(map) = table.raw_get("map")? {
            let entries = map.pairs::<Value, Value>().map(|entry| {
                let (name, value) = entry?;
                Ok((self.build_from_value(&name, depth)?, self.build_from_value(&value, depth)?))
            });
            return entries.collect::<mlua::Result<_>>().map(Reply::Map);
        }
        if let Value::Table(set) = table.raw_get("set")? {
            let members = set.pairs::<Value, Value>().map(|entry| self.build_from_value(&entry?.0, depth));
            return members.collect::<mlua::Result<_>>().map(Reply::Set);
        }
        let items = table.sequence_values::<Value>().map(|item| self.build_from_value(&item?, depth));
        items.collect::<mlua::Result<_>>().map(Reply::Array)
    }
}
