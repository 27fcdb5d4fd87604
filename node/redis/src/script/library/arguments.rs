//! Checks the arguments of library functions, with the same coercions and error messages as Lua's auxiliary
//! library.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use mlua::{Lua, LuaString, MultiValue, Value};

use crate::number::truncate_to_i64;
use crate::script::{errors, limits};

/// The arguments that a script has passed to a Lua library function. Positions start at 1, as in Lua's error
/// messages.
pub(super) struct LuaArguments<'a> {
    lua: &'a Lua,
    function_name: &'static str,
    values: MultiValue,
}

impl<'a> LuaArguments<'a> {
    pub(super) fn new(lua: &'a Lua, function_name: &'static str, values: MultiValue) -> Self {
        Self { lua, function_name, values }
    }

    pub(super) fn count(&self) -> usize {
        self.values.len()
    }

    pub(super) fn value_at(&self, position: usize) -> Value {
        self.values.get(position - 1).cloned().unwrap_or_default()
    }

    pub(super) fn number_at(&self, position: usize) -> mlua::Result<f64> {
        // Check the deadline, because converting a long string is slow and a function may receive thousands
        // of them.
        limits::check_limits(self.lua)?;
        self.lua
            .coerce_number(self.value_at(position))?
            .ok_or_else(|| self.wrong_type_error(position, "number"))
    }

    pub(super) fn integer_at(&self, position: usize) -> mlua::Result<i64> {
        self.number_at(position).map(truncate_to_i64)
    }

    pub(super) fn string_at(&self, position: usize) -> mlua::Result<LuaString> {
        self.lua
            .coerce_string(self.value_at(position))?
            .ok_or_else(|| self.wrong_type_error(position, "string"))
    }

    pub(super) fn bad_argument_error(&self, position: usize, reason: &str) -> mlua::Error {
        errors::error_with_script_line(
            self.lua,
            format!("bad argument #{position} to '{}' ({reason})", self.function_name),
        )
    }

    fn wrong_type_error(&self, position: usize, expected: &str) -> mlua::Error {
        let actual = match self.values.get(position - 1) {
            None => "no value",
            Some(Value::Integer(_)) => "number",
            Some(Value::LightUserData(_)) => "userdata",
            Some(value) => value.type_name(),
        };
        self.bad_argument_error(position, &format!("{expected} expected, got {actual}"))
    }
}
