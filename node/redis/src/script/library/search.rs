//! The pattern-matching functions of Lua's `string` library.
//!
//! The variants that call back into the script are in `sandbox.lua`, so that errors propagate unchanged and
//! Rust frames never nest.

use std::ops::Range;

use mlua::{Lua, MultiValue, Table, Value};

use super::pattern::{Capture, PatternMatcher};
use super::{LuaArguments, check_buffer_size, define_function};
use crate::script::errors::error_with_script_line;
use crate::script::limits;

/// The characters with a special meaning in patterns. A pattern without any of them is searched for as plain
/// text.
const PATTERN_SPECIAL_CHARACTERS: &[u8] = b"^$*+?.([%-";

pub(in crate::script) fn create_string_search_library(lua: &Lua) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    define_function(lua, &library, "find", string_find)?;
    define_function(lua, &library, "match", |lua, arguments| {
        find_first_match(lua, arguments, true, |_, captures| captures.all_captures_to_lua(true))
    })?;
    define_function(lua, &library, "gsub", string_gsub)?;
    // `sandbox.lua` builds `gmatch` and `gsub` on `next`. Argument 4 says whether `^` is an anchor. Argument
    // 5 requests only the first capture: a replacement table uses no other, so Lua does not report an
    // unfinished later capture.
    define_function(lua, &library, "next", |lua, arguments| {
        let may_anchor = arguments.value_at(4) == Value::Boolean(true);
        find_first_match(lua, arguments, may_anchor, |match_range, captures| {
            let is_first_only = arguments.value_at(5) == Value::Boolean(true);
            let values = if is_first_only {
                captures.first_n_captures_to_lua(1)
            } else {
                captures.all_captures_to_lua(true)
            };
            Ok(prepend_lua_match_indexes(match_range, values?))
        })
    })?;
    Ok(library)
}

fn string_find(lua: &Lua, arguments: &LuaArguments<'_>) -> mlua::Result<MultiValue> {
    let text = arguments.string_at(1)?.as_bytes();
    let pattern = arguments.string_at(2)?.as_bytes();
    let is_plain = !matches!(arguments.value_at(4), Value::Nil | Value::Boolean(false));
    if !is_plain
        && pattern.iter().take_while(|byte| **byte != 0).any(|byte| PATTERN_SPECIAL_CHARACTERS.contains(byte))
    {
        return find_first_match(lua, arguments, true, |match_range, captures| {
            Ok(prepend_lua_match_indexes(match_range, captures.all_captures_to_lua(false)?))
        });
    }
    let from = search_start_index(arguments, text.len())?;
    // `memmem` takes linear time, unlike Lua's own search.
    let start = memchr::memmem::find(&text[from..], &pattern).map(|offset| from + offset);
    Ok(start.map_or_else(no_match_result, |start| {
        prepend_lua_match_indexes(start..start + pattern.len(), MultiValue::new())
    }))
}

/// Finds the first match for a Lua call whose arguments are a text, a pattern and an optional start position.
/// Returns the values that `build_results` creates from the match, or nil if there is no match.
fn find_first_match(
    lua: &Lua,
    arguments: &LuaArguments<'_>,
    may_anchor: bool,
    build_results: impl FnOnce(Range<usize>, &PatternMatch<'_>) -> mlua::Result<MultiValue>,
) -> mlua::Result<MultiValue> {
    let text = arguments.string_at(1)?.as_bytes();
    let pattern = arguments.string_at(2)?.as_bytes();
    let has_time = || limits::check_limits(lua).is_ok();
    let mut matcher = PatternMatcher::new(&text, &pattern, may_anchor, &has_time);
    match matcher
        .find_match_from(search_start_index(arguments, text.len())?)
        .map_err(|error| error_with_script_line(lua, error))?
    {
        Some(match_range) => build_results(
            match_range.clone(),
            &PatternMatch { lua, text: &text, match_range, captures: &matcher.captures },
        ),
        None => Ok(no_match_result()),
    }
}

/// Implements Lua's `string.gsub` for the case in which the replacement is a string, rather than a table or a
/// function.
fn string_gsub(lua: &Lua, arguments: &LuaArguments<'_>) -> mlua::Result<(mlua::LuaString, usize)> {
    let text = arguments.string_at(1)?.as_bytes();
    let pattern = arguments.string_at(2)?.as_bytes();
    let template = arguments
        .string_at(3)
        .map_err(|_| arguments.bad_argument_error(3, "string/function/table expected"))?
        .as_bytes();
    let count_max = if arguments.value_at(4).is_nil() { i64::MAX } else { arguments.integer_at(4)? };
    let has_time = || limits::check_limits(lua).is_ok();
    let mut matcher = PatternMatcher::new(&text, &pattern, true, &has_time);
    let count_max =
        usize::try_from(count_max).unwrap_or(0).min(if matcher.is_anchored() { 1 } else { usize::MAX });
    let mut out = Vec::new();
    let mut copied = 0;
    let mut from = 0;
    let mut count = 0;
    while count < count_max
        && let Some(match_range) =
            matcher.find_match_from(from).map_err(|error| error_with_script_line(lua, error))?
    {
        matcher
            .count_steps_and_check_deadline(template.len())
            .map_err(|error| error_with_script_line(lua, error))?;
        out.extend(&text[copied..match_range.start]);
        copied = match_range.end;
        // Skip one byte after an empty match, or the search would find the same match forever.
        from = match_range.end + usize::from(match_range.is_empty());
        count += 1;
        PatternMatch { lua, text: &text, match_range, captures: &matcher.captures }
            .expand_replacement_template(&template, &mut out)?;
    }
    out.extend(&text[copied..]);
    Ok((lua.create_string(out)?, count))
}

/// Returns the zero-based index at which a string search starts, from the third argument of the Lua call. Lua
/// positions start at 1, and negative positions count from the end.
fn search_start_index(arguments: &LuaArguments<'_>, length: usize) -> mlua::Result<usize> {
    let position = if arguments.value_at(3).is_nil() { 1 } else { arguments.integer_at(3)? };
    let index = if position < 0 { position + length as i64 } else { position - 1 };
    Ok(index.clamp(0, length as i64) as usize)
}

fn prepend_lua_match_indexes(match_range: Range<usize>, mut values: MultiValue) -> MultiValue {
    values.push_front(Value::Number(match_range.end as f64));
    values.push_front(Value::Number((match_range.start + 1) as f64));
    values
}

fn no_match_result() -> MultiValue {
    MultiValue::from_vec(vec![Value::Nil])
}

/// The range and the captures of one match.
struct PatternMatch<'a> {
    lua: &'a Lua,
    text: &'a [u8],
    match_range: Range<usize>,
    captures: &'a [Capture],
}

impl PatternMatch<'_> {
    /// Returns the capture with the given zero-based `index`. If the pattern has no captures, index 0 returns
    /// the whole match.
    ///
    /// The inner result is normally `Ok` with the captured text. Lua's empty capture `()` captures a position
    /// instead of text. That one-based position is returned as the inner `Err`, which is not a failure.
    fn capture_text_or_position(&self, index: usize) -> mlua::Result<Result<&[u8], usize>> {
        match self.captures.get(index) {
            Some(Capture::Text(range)) => Ok(Ok(&self.text[range.clone()])),
            Some(Capture::PositionOnly(at)) => Ok(Err(at + 1)),
            Some(Capture::Unclosed(_)) => Err(error_with_script_line(self.lua, "unfinished capture")),
            None if index == 0 => Ok(Ok(&self.text[self.match_range.clone()])),
            None => Err(error_with_script_line(self.lua, "invalid capture index")),
        }
    }

    fn all_captures_to_lua(&self, defaults_to_whole_match: bool) -> mlua::Result<MultiValue> {
        self.first_n_captures_to_lua(self.captures.len().max(defaults_to_whole_match.into()))
    }

    fn first_n_captures_to_lua(&self, count: usize) -> mlua::Result<MultiValue> {
        let value = |index| match self.capture_text_or_position(index)? {
            Ok(text) => self.lua.create_string(text).map(Value::String),
            Err(position) => Ok(Value::Number(position as f64)),
        };
        (0..count).map(value).collect()
    }

    /// Appends `template` to `out`, with `%0` to `%9` replaced by the match and its captures.
    fn expand_replacement_template(&self, template: &[u8], out: &mut Vec<u8>) -> mlua::Result<()> {
        let mut bytes = template.iter().copied();
        while let Some(byte) = bytes.next() {
            // After a trailing `%`, Lua reads the C string's terminating zero byte.
            match (byte == b'%').then(|| bytes.next().unwrap_or(0)) {
                None => out.push(byte),
                Some(b'0') => out.extend(&self.text[self.match_range.clone()]),
                Some(digit @ b'1'..=b'9') => {
                    match self.capture_text_or_position(usize::from(digit - b'1'))? {
                        Ok(text) => out.extend(text),
                        Err(position) => out.extend(position.to_string().bytes()),
                    }
                }
                Some(escaped) => out.push(escaped),
            }
            check_buffer_size(self.lua, out.len())?;
        }
        Ok(())
    }
}
