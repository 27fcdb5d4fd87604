//! The Lua `cjson` library. The encoder produces the same bytes as the one in Redis.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::fmt;

use mlua::{Lua, Table, Value};
use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor};

use super::{check_buffer_size, define_function, find_max_index_and_entry_count};
use crate::number::format_significant_digits;
use crate::script::errors::error_with_script_line;
use crate::script::limits;
use crate::script::values::as_number;

/// The maximum nesting depth that `cjson.encode` accepts. It matches the limit that `serde_json` applies when
/// decoding.
const JSON_NESTING_DEPTH_MAX: usize = 127;
const SIGNIFICANT_DIGITS: usize = 14;
/// The maximum length of an array that `cjson.encode` accepts however sparse it is. A longer array is
/// rejected if more than half of its elements are nil.
const MOSTLY_NIL_ARRAY_LEN_MAX: usize = 10;

pub(super) fn create_cjson_library(lua: &Lua) -> mlua::Result<Table> {
    let library = lua.create_table_from([("null", Value::NULL)])?;
    define_function(lua, &library, "encode", |lua, arguments| {
        if arguments.count() != 1 {
            return Err(arguments.bad_argument_error(1, "expected 1 argument"));
        }
        let mut encoder = JsonEncoder { lua, output: Vec::new() };
        encoder.encode_value(&arguments.value_at(1), 0)?;
        lua.create_string(encoder.output)
    })?;
    define_function(lua, &library, "decode", |lua, arguments| {
        if arguments.count() != 1 {
            return Err(arguments.bad_argument_error(1, "expected 1 argument"));
        }
        let text = arguments.string_at(1)?.as_bytes();
        let mut parser = serde_json::Deserializer::from_slice(&text);
        let decoded =
            JsonDecoder(lua).deserialize(&mut parser).and_then(|value| parser.end().map(|()| value));
        decoded.map_err(|error| error_with_script_line(lua, error))
    })?;
    Ok(library)
}

struct JsonEncoder<'a> {
    lua: &'a Lua,
    output: Vec<u8>,
}

impl JsonEncoder<'_> {
    fn encode_value(&mut self, value: &Value, depth: usize) -> mlua::Result<()> {
        limits::check_limits(self.lua)?;
        match value {
            Value::Nil | Value::LightUserData(_) => self.output.extend(b"null"),
            Value::Boolean(true) => self.output.extend(b"true"),
            Value::Boolean(false) => self.output.extend(b"false"),
            Value::String(text) => self.encode_string(&text.as_bytes())?,
            Value::Table(table) => self.encode_table(table, depth + 1)?,
            other => match as_number(other) {
                Some(number) => self.encode_number(number)?,
                None => return Err(self.cannot_serialize_error(other.type_name(), "type not supported")),
            },
        }
        check_buffer_size(self.lua, self.output.len())
    }

    fn encode_number(&mut self, number: f64) -> mlua::Result<()> {
        if !number.is_finite() {
            return Err(self.cannot_serialize_error("number", "must not be NaN or Inf"));
        }
        self.output.extend(format_significant_digits(number, SIGNIFICANT_DIGITS).bytes());
        Ok(())
    }

    fn encode_string(&mut self, bytes: &[u8]) -> mlua::Result<()> {
        self.output.push(b'"');
        for &byte in bytes {
            match byte {
                b'"' | b'\\' | b'/' => self.output.extend([b'\\', byte]),
                0x08 => self.output.extend(br"\b"),
                b'\t' => self.output.extend(br"\t"),
                b'\n' => self.output.extend(br"\n"),
                0x0C => self.output.extend(br"\f"),
                b'\r' => self.output.extend(br"\r"),
                ..0x20 | 0x7F => self.output.extend(format!(r"\u{byte:04x}").bytes()),
                _ => self.output.push(byte),
            }
            check_buffer_size(self.lua, self.output.len())?;
        }
        self.output.push(b'"');
        Ok(())
    }

    fn encode_table(&mut self, table: &Table, depth: usize) -> mlua::Result<()> {
        if depth > JSON_NESTING_DEPTH_MAX {
            return Err(error_with_script_line(
                self.lua,
                format!("Cannot serialise, excessive nesting ({depth})"),
            ));
        }
        match find_max_index_and_entry_count(self.lua, table)? {
            None | Some((0, _)) => self.encode_object(table, depth),
            Some((length, count)) if length > MOSTLY_NIL_ARRAY_LEN_MAX.max(2 * count) => {
                Err(self.cannot_serialize_error("table", "excessively sparse array"))
            }
            Some((length, _)) => {
                for index in 1..=length {
                    self.output.push(if index == 1 { b'[' } else { b',' });
                    self.encode_value(&table.raw_get(index)?, depth)?;
                }
                self.output.push(b']');
                Ok(())
            }
        }
    }

    fn encode_object(&mut self, table: &Table, depth: usize) -> mlua::Result<()> {
        self.output.push(b'{');
        for (index, entry) in table.pairs::<Value, Value>().enumerate() {
            let (name, value) = entry?;
            if index > 0 {
                self.output.push(b',');
            }
            if let Value::String(name) = &name {
                self.encode_string(&name.as_bytes())?;
            } else if let Some(number) = as_number(&name) {
                self.output.push(b'"');
                self.encode_number(number)?;
                self.output.push(b'"');
            } else {
                return Err(
                    self.cannot_serialize_error(name.type_name(), "table key must be a number or string")
                );
            }
            self.output.push(b':');
            self.encode_value(&value, depth)?;
        }
        self.output.push(b'}');
        Ok(())
    }

    fn cannot_serialize_error(&self, type_name: &str, reason: &str) -> mlua::Error {
        error_with_script_line(self.lua, format!("Cannot serialise {type_name}: {reason}"))
    }
}

/// Decodes JSON directly into Lua values, so that Lua's memory limit applies to the result.
#[derive(Clone, Copy)]
struct JsonDecoder<'a>(&'a Lua);

impl<'de> DeserializeSeed<'de> for JsonDecoder<'_> {
    type Value = Value;

    fn deserialize<D: de::Deserializer<'de>>(self, parser: D) -> Result<Value, D::Error> {
        limits::check_limits(self.0).map_err(de::Error::custom)?;
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for JsonDecoder<'_> {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::NULL)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Boolean(value))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Value, E> {
        Ok(Value::Number(number as f64))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Value, E> {
        Ok(Value::Number(number as f64))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Value, E> {
        Ok(Value::Number(number))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Value, E> {
        self.0.create_string(text).map(Value::String).map_err(E::custom)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let table = self.0.create_table().map_err(de::Error::custom)?;
        while let Some(item) = items.next_element_seed(self)? {
            table.raw_push(item).map_err(de::Error::custom)?;
        }
        Ok(Value::Table(table))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Value, A::Error> {
        let table = self.0.create_table().map_err(de::Error::custom)?;
        while let Some((name, value)) = members.next_entry_seed(self, self)? {
            table.raw_set(name, value).map_err(de::Error::custom)?;
        }
        Ok(Value::Table(table))
    }
}
