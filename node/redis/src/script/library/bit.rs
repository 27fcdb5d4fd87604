//! The Lua `bit` library: bitwise operations on signed 32-bit integers.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::ops::{BitAnd, BitOr, BitXor, Not};

use mlua::{Lua, Table};

use super::{LuaArguments, define_function};

pub(super) fn create_bit_library(lua: &Lua) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    let unary = |name, operation: fn(i32) -> i32| {
        define_function(lua, &library, name, move |_, arguments| i32_argument(arguments, 1).map(operation))
    };
    unary("tobit", std::convert::identity)?;
    unary("bnot", i32::not)?;
    unary("bswap", i32::swap_bytes)?;

    let variadic = |name, operation: fn(i32, i32) -> i32| {
        define_function(lua, &library, name, move |_, arguments| {
            (2..=arguments.count()).try_fold(i32_argument(arguments, 1)?, |result, at| {
                Ok(operation(result, i32_argument(arguments, at)?))
            })
        })
    };
    variadic("band", i32::bitand)?;
    variadic("bor", i32::bitor)?;
    variadic("bxor", i32::bitxor)?;

    let shift = |name, operation: fn(i32, u32) -> i32| {
        define_function(lua, &library, name, move |_, arguments| {
            Ok(operation(i32_argument(arguments, 1)?, i32_argument(arguments, 2)?.cast_unsigned()))
        })
    };
    shift("lshift", i32::wrapping_shl)?;
    shift("rshift", |value, count| value.cast_unsigned().wrapping_shr(count).cast_signed())?;
    shift("arshift", i32::wrapping_shr)?;
    shift("rol", i32::rotate_left)?;
    shift("ror", i32::rotate_right)?;

    define_function(lua, &library, "tohex", |_, arguments| {
        let value = i32_argument(arguments, 1)?;
        let width = if arguments.count() < 2 { 8 } else { i32_argument(arguments, 2)? };
        let mut digits = if width < 0 { format!("{value:08X}") } else { format!("{value:08x}") };
        Ok(digits.split_off(8 - width.unsigned_abs().min(8) as usize))
    })?;
    Ok(library)
}

/// Returns the argument at `position`, rounded to the nearest integer and truncated to its low 32 bits.
fn i32_argument(arguments: &LuaArguments<'_>, position: usize) -> mlua::Result<i32> {
    Ok(arguments.number_at(position)?.round_ties_even() as i64 as i32)
}
