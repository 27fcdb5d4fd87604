//! The Lua `struct` library, which packs values into binary records. The alignment option `!` is not
//! supported.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use mlua::{Lua, MultiValue, Table, Value};

use super::{LuaArguments, RETURN_VALUES_MAX, check_buffer_size, define_function};
use crate::script::errors::error_with_script_line;
use crate::script::values::as_number;

pub(super) fn create_struct_library(lua: &Lua) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    define_function(lua, &library, "pack", |lua, arguments| lua.create_string(struct_pack(lua, arguments)?))?;
    define_function(lua, &library, "unpack", struct_unpack)?;
    define_function(lua, &library, "size", |_, arguments| {
        parse_format(arguments)?.iter().try_fold(0, |total, field| match field.kind {
            PackedFieldKind::NulTerminatedString => {
                Err(arguments.bad_argument_error(1, "option 's' has no fixed size"))
            }
            PackedFieldKind::FixedString if field.size_bytes == 0 => {
                Err(arguments.bad_argument_error(1, "option 'c0' has no fixed size"))
            }
            _ => Ok(total + field.size_bytes),
        })
    })?;
    Ok(library)
}

#[derive(Clone, Copy, PartialEq)]
enum PackedFieldKind {
    SignedInteger,
    UnsignedInteger,
    Float,
    Padding,
    /// A fixed-size string, which a format string specifies as `c` followed by the size. With size 0,
    /// `struct.pack` writes the whole string, and `struct.unpack` takes the length from the value that it
    /// unpacked just before.
    FixedString,
    NulTerminatedString,
}

struct PackedFieldFormat {
    kind: PackedFieldKind,
    size_bytes: usize,
    is_big_endian: bool,
}

impl PackedFieldFormat {
    fn append_number_bytes(&self, bits: u64, out: &mut Vec<u8>) {
        if self.is_big_endian {
            out.extend(&bits.to_be_bytes()[8 - self.size_bytes..]);
        } else {
            out.extend(&bits.to_le_bytes()[..self.size_bytes]);
        }
    }

    fn read_number(&self, bytes: &[u8]) -> f64 {
        let append = |bits: u64, byte: &u8| bits << 8 | u64::from(*byte);
        let bits =
            if self.is_big_endian { bytes.iter().fold(0, append) } else { bytes.iter().rfold(0, append) };
        let unused_bits = 64 - 8 * self.size_bytes;
        match self.kind {
            PackedFieldKind::Float if self.size_bytes == 4 => f32::from_bits(bits as u32).into(),
            PackedFieldKind::Float => f64::from_bits(bits),
            PackedFieldKind::SignedInteger => ((bits << unused_bits).cast_signed() >> unused_bits) as f64,
            _ => bits as f64,
        }
    }
}

fn parse_format(arguments: &LuaArguments<'_>) -> mlua::Result<Vec<PackedFieldFormat>> {
    let format = arguments.string_at(1)?.as_bytes();
    if format.len() > RETURN_VALUES_MAX {
        return Err(arguments.bad_argument_error(1, "format too long"));
    }
    let mut options = format.iter().copied().peekable();
    let mut is_big_endian = false;
    let mut fields = Vec::new();
    while let Some(option) = options.next() {
        let mut size_or = |default: u32| {
            let digits = std::iter::from_fn(|| options.next_if(u8::is_ascii_digit));
            let digits = digits.map(|digit| u32::from(digit - b'0'));
            digits.reduce(|size, digit| size.saturating_mul(10).saturating_add(digit)).unwrap_or(default)
        };
        let integer = if option.is_ascii_lowercase() {
            PackedFieldKind::SignedInteger
        } else {
            PackedFieldKind::UnsignedInteger
        };
        let (kind, size) = match option {
            b' ' => continue,
            b'<' | b'>' => {
                is_big_endian = option == b'>';
                continue;
            }
            b'b' | b'B' => (integer, 1),
            b'h' | b'H' => (integer, 2),
            b'l' | b'L' | b'T' => (integer, 8),
            b'i' | b'I' => match size_or(4) {
                size @ 1..=8 => (integer, size),
                _ => return Err(arguments.bad_argument_error(1, "integer size must be 1 to 8")),
            },
            b'f' => (PackedFieldKind::Float, 4),
            b'd' => (PackedFieldKind::Float, 8),
            b'x' => (PackedFieldKind::Padding, 1),
            b'c' => (PackedFieldKind::FixedString, size_or(1)),
            b's' => (PackedFieldKind::NulTerminatedString, 0),
            _ => {
                let reason = format!("invalid format option '{}'", option.escape_ascii());
                return Err(arguments.bad_argument_error(1, &reason));
            }
        };
        fields.push(PackedFieldFormat { kind, size_bytes: size as usize, is_big_endian });
    }
    Ok(fields)
}

fn struct_pack(lua: &Lua, arguments: &LuaArguments<'_>) -> mlua::Result<Vec<u8>> {
    let mut out = Vec::new();
    let mut position = 1;
    for field in parse_format(arguments)? {
        position += usize::from(field.kind != PackedFieldKind::Padding);
        match field.kind {
            PackedFieldKind::Padding => out.push(0),
            PackedFieldKind::SignedInteger | PackedFieldKind::UnsignedInteger | PackedFieldKind::Float => {
                let number = arguments.number_at(position)?;
                let bits = match field.kind {
                    PackedFieldKind::Float if field.size_bytes == 4 => (number as f32).to_bits().into(),
                    PackedFieldKind::Float => number.to_bits(),
                    _ => number as i128 as u64,
                };
                field.append_number_bytes(bits, &mut out);
            }
            PackedFieldKind::FixedString | PackedFieldKind::NulTerminatedString => {
                let text = arguments.string_at(position)?.as_bytes();
                let size = if field.size_bytes == 0 { text.len() } else { field.size_bytes };
                out.extend(
                    text.get(..size)
                        .ok_or_else(|| arguments.bad_argument_error(position, "string too short"))?,
                );
                out.extend((field.kind == PackedFieldKind::NulTerminatedString).then_some(0));
            }
        }
        check_buffer_size(lua, out.len())?;
    }
    Ok(out)
}

/// Implements `struct.unpack`. Returns the unpacked values, followed by the position of the first unread
/// byte.
fn struct_unpack(lua: &Lua, arguments: &LuaArguments<'_>) -> mlua::Result<MultiValue> {
    let data = arguments.string_at(2)?.as_bytes();
    let start = if arguments.value_at(3).is_nil() { 1 } else { arguments.integer_at(3)? };
    if start < 1 {
        return Err(arguments.bad_argument_error(3, "offset must be 1 or greater"));
    }
    let too_short = || arguments.bad_argument_error(2, "data string too short");
    let mut rest = data.get(start as usize - 1..).ok_or_else(too_short)?;
    let mut values = MultiValue::new();
    for field in parse_format(arguments)? {
        let size = match field.kind {
            PackedFieldKind::FixedString if field.size_bytes == 0 => {
                let size = values.pop_back().as_ref().and_then(as_number);
                size.ok_or_else(|| error_with_script_line(lua, "format 'c0' needs a previous size"))? as usize
            }
            PackedFieldKind::NulTerminatedString => {
                let end = rest.iter().position(|byte| *byte == 0);
                end.ok_or_else(|| error_with_script_line(lua, "unfinished string in data"))? + 1
            }
            _ => field.size_bytes,
        };
        let bytes = rest.split_off(..size).ok_or_else(too_short)?;
        values.push_back(match field.kind {
            PackedFieldKind::Padding => continue,
            PackedFieldKind::FixedString => Value::String(lua.create_string(bytes)?),
            PackedFieldKind::NulTerminatedString => Value::String(lua.create_string(&bytes[..size - 1])?),
            PackedFieldKind::SignedInteger | PackedFieldKind::UnsignedInteger | PackedFieldKind::Float => {
                Value::Number(field.read_number(bytes))
            }
        });
    }
    values.push_back(Value::Number((data.len() - rest.len() + 1) as f64));
    Ok(values)
}
