//! The Lua `cmsgpack` library, which encodes and decodes MessagePack.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use mlua::{Lua, MultiValue, Table, Value};
use rmp::{Marker, decode, encode};

use super::{RETURN_VALUES_MAX, check_buffer_size, define_function, find_max_index_and_entry_count};
use crate::script::errors::error_with_script_line;
use crate::script::limits;

/// The maximum nesting depth for encoding. As in Redis, deeper tables are encoded as nil.
const ENCODE_NESTING_DEPTH_MAX: usize = 16;
const DECODE_NESTING_DEPTH_MAX: usize = 128;
const TRUNCATED_INPUT_ERROR: &str = "Missing bytes in input.";

pub(super) fn create_cmsgpack_library(lua: &Lua) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    define_function(lua, &library, "pack", |lua, arguments| {
        if arguments.count() == 0 {
            return Err(arguments.bad_argument_error(0, "MessagePack pack needs input."));
        }
        let mut out = Vec::new();
        for position in 1..=arguments.count() {
            pack_value(lua, &arguments.value_at(position), 0, &mut out)?;
        }
        lua.create_string(out)
    })?;
    define_function(lua, &library, "unpack", |lua, arguments| {
        let input = arguments.string_at(1)?.as_bytes();
        let mut decoder = MessagePackDecoder { lua, remaining_input: &input };
        let mut values = MultiValue::new();
        while !decoder.remaining_input.is_empty() {
            if values.len() == RETURN_VALUES_MAX {
                return Err(error_with_script_line(lua, "too many results to unpack"));
            }
            values.push_back(decoder.decode_value(0)?);
        }
        Ok(values)
    })?;
    Ok(library)
}

/// Appends the MessagePack encoding of `value` to `out`. Lengths always fit in a `u32`, because the script
/// memory limit is far below 4 GiB.
fn pack_value(lua: &Lua, value: &Value, depth: usize, out: &mut Vec<u8>) -> mlua::Result<()> {
    limits::check_limits(lua)?;
    match value {
        Value::Boolean(value) => encode::write_bool(out, *value)?,
        Value::Integer(number) => _ = encode::write_sint(out, *number).map_err(mlua::Error::external)?,
        Value::Number(number) if f64::from(*number as f32) == *number => {
            encode::write_f32(out, *number as f32).map_err(mlua::Error::external)?;
        }
        Value::Number(number) => encode::write_f64(out, *number).map_err(mlua::Error::external)?,
        Value::String(text) => {
            let bytes = text.as_bytes();
            encode::write_str_len(out, bytes.len() as u32).map_err(mlua::Error::external)?;
            out.extend_from_slice(&bytes);
        }
        Value::Table(table) if depth < ENCODE_NESTING_DEPTH_MAX => pack_table(lua, table, depth + 1, out)?,
        _ => encode::write_nil(out)?,
    }
    check_buffer_size(lua, out.len())
}

fn pack_table(lua: &Lua, table: &Table, depth: usize, out: &mut Vec<u8>) -> mlua::Result<()> {
    if let Some((length, _)) =
        find_max_index_and_entry_count(lua, table)?.filter(|(length, count)| length == count)
    {
        encode::write_array_len(out, length as u32).map_err(mlua::Error::external)?;
        return (1..=length).try_for_each(|index| pack_value(lua, &table.raw_get(index)?, depth, out));
    }
    let count = table.pairs::<Value, Value>().count();
    encode::write_map_len(out, count as u32).map_err(mlua::Error::external)?;
    table.pairs::<Value, Value>().try_for_each(|entry| {
        let (key, value) = entry?;
        pack_value(lua, &key, depth, out)?;
        pack_value(lua, &value, depth, out)
    })
}

struct MessagePackDecoder<'a> {
    lua: &'a Lua,
    remaining_input: &'a [u8],
}

impl<'a> MessagePackDecoder<'a> {
    /// Applies the decoding function `read` to the remaining input, and reports any failure as truncated
    /// input. No other failure is possible, because the caller has already checked the value's MessagePack
    /// type.
    fn decode_next_with<T, E>(
        &mut self,
        read: impl FnOnce(&mut &'a [u8]) -> Result<T, E>,
    ) -> mlua::Result<T> {
        read(&mut self.remaining_input).map_err(|_| error_with_script_line(self.lua, TRUNCATED_INPUT_ERROR))
    }

    fn decode_value(&mut self, depth: usize) -> mlua::Result<Value> {
        limits::check_limits(self.lua)?;
        if depth > DECODE_NESTING_DEPTH_MAX {
            return Err(error_with_script_line(self.lua, "Input is nested too deeply."));
        }
        let marker = self
            .remaining_input
            .first()
            .ok_or_else(|| error_with_script_line(self.lua, TRUNCATED_INPUT_ERROR))?;
        Ok(match Marker::from_u8(*marker) {
            Marker::Null => self.decode_next_with(decode::read_nil).map(|()| Value::Nil)?,
            Marker::True | Marker::False => Value::Boolean(self.decode_next_with(decode::read_bool)?),
            Marker::FixPos(_) | Marker::U8 | Marker::U16 | Marker::U32 | Marker::U64 => {
                Value::Number(self.decode_next_with(decode::read_int::<u64, _>)? as f64)
            }
            Marker::FixNeg(_) | Marker::I8 | Marker::I16 | Marker::I32 | Marker::I64 => {
                Value::Number(self.decode_next_with(decode::read_int::<i64, _>)? as f64)
            }
            Marker::F32 => Value::Number(self.decode_next_with(decode::read_f32)?.into()),
            Marker::F64 => Value::Number(self.decode_next_with(decode::read_f64)?),
            Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => {
                let length = self.decode_next_with(decode::read_str_len)? as usize;
                let bytes = self.decode_next_with(|input| input.split_off(..length).ok_or(()))?;
                Value::String(self.lua.create_string(bytes)?)
            }
            Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
                let table = self.lua.create_table()?;
                for index in 1..=self.decode_next_with(decode::read_array_len)? {
                    table.raw_set(index, self.decode_value(depth + 1)?)?;
                }
                Value::Table(table)
            }
            Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => {
                let table = self.lua.create_table()?;
                for _ in 0..self.decode_next_with(decode::read_map_len)? {
                    table.raw_set(self.decode_value(depth + 1)?, self.decode_value(depth + 1)?)?;
                }
                Value::Table(table)
            }
            // Redis supports neither the binary nor the extension types.
            _ => return Err(error_with_script_line(self.lua, "Bad data format in input.")),
        })
    }
}
