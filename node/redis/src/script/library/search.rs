//! The functions of the `string` library that take patterns. Whatever calls back into a script is in `sandbox.lua`, so
//! that errors pass through unchanged and Rust frames never nest.

use std::ops::Range;

use mlua::{Lua, MultiValue, Table, Value};

use super::pattern::{Capture, Matcher};
use super::{Arguments, check_buffer, define};
use crate::script::failure::located;
use crate::script::limits;

/// A pattern without any of these is plain text.
const SPECIALS: &[u8] = b"^$*+?.([%-";

pub(in crate::script) fn create(lua: &Lua) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    define(lua, &library, "find", find)?;
    define(lua, &library, "match", |lua, arguments| {
        search(lua, arguments, true, |_, captures| captures.values(true))
    })?;
    define(lua, &library, "gsub", substitute)?;
    // For `gmatch` and `gsub`. Its fourth argument says whether `^` anchors. The fifth asks for only the first capture:
    // a replacement table needs no other, so Lua does not report an unfinished one.
    define(lua, &library, "next", |lua, arguments| {
        let may_anchor = arguments.value(4) == Value::Boolean(true);
        search(lua, arguments, may_anchor, |found, captures| {
            let is_first_only = arguments.value(5) == Value::Boolean(true);
            let values = if is_first_only { captures.first(1) } else { captures.values(true) };
            Ok(with_positions(found, values?))
        })
    })?;
    Ok(library)
}

fn find(lua: &Lua, arguments: &Arguments<'_>) -> mlua::Result<MultiValue> {
    let text = arguments.string(1)?.as_bytes();
    let pattern = arguments.string(2)?.as_bytes();
    let is_plain = !matches!(arguments.value(4), Value::Nil | Value::Boolean(false));
    if !is_plain && pattern.iter().take_while(|byte| **byte != 0).any(|byte| SPECIALS.contains(byte)) {
        return search(lua, arguments, true, |found, captures| {
            Ok(with_positions(found, captures.values(false)?))
        });
    }
    let from = start_index(arguments, text.len())?;
    // This takes linear time, unlike Lua's own search.
    let start = memchr::memmem::find(&text[from..], &pattern).map(|offset| from + offset);
    Ok(start.map_or_else(no_match, |start| with_positions(start..start + pattern.len(), MultiValue::new())))
}

/// Finds the first match of argument 2 in argument 1, from the position in argument 3.
fn search(
    lua: &Lua,
    arguments: &Arguments<'_>,
    may_anchor: bool,
    results: impl FnOnce(Range<usize>, &Captures<'_>) -> mlua::Result<MultiValue>,
) -> mlua::Result<MultiValue> {
    let text = arguments.string(1)?.as_bytes();
    let pattern = arguments.string(2)?.as_bytes();
    let has_time = || limits::check(lua).is_ok();
    let mut matcher = Matcher::new(&text, &pattern, may_anchor, &has_time);
    match matcher.search(start_index(arguments, text.len())?).map_err(|error| located(lua, error))? {
        Some(found) => {
            results(found.clone(), &Captures { lua, text: &text, found, captures: &matcher.captures })
        }
        None => Ok(no_match()),
    }
}

/// `gsub` with a replacement string.
fn substitute(lua: &Lua, arguments: &Arguments<'_>) -> mlua::Result<(mlua::LuaString, usize)> {
    let text = arguments.string(1)?.as_bytes();
    let pattern = arguments.string(2)?.as_bytes();
    let template =
        arguments.string(3).map_err(|_| arguments.invalid(3, "string/function/table expected"))?.as_bytes();
    let count_max = if arguments.value(4).is_nil() { i64::MAX } else { arguments.integer(4)? };
    let has_time = || limits::check(lua).is_ok();
    let mut matcher = Matcher::new(&text, &pattern, true, &has_time);
    let count_max =
        usize::try_from(count_max).unwrap_or(0).min(if matcher.is_anchored() { 1 } else { usize::MAX });
    let mut out = Vec::new();
    let mut copied = 0;
    let mut from = 0;
    let mut count = 0;
    while count < count_max
        && let Some(found) = matcher.search(from).map_err(|error| located(lua, error))?
    {
        matcher.spend(template.len()).map_err(|error| located(lua, error))?;
        out.extend(&text[copied..found.start]);
        copied = found.end;
        from = found.end + usize::from(found.is_empty());
        count += 1;
        Captures { lua, text: &text, found, captures: &matcher.captures }.expand(&template, &mut out)?;
    }
    out.extend(&text[copied..]);
    Ok((lua.create_string(out)?, count))
}

/// Positions start at 1, and negative ones count from the end.
fn start_index(arguments: &Arguments<'_>, length: usize) -> mlua::Result<usize> {
    let position = if arguments.value(3).is_nil() { 1 } else { arguments.integer(3)? };
    let index = if position < 0 { position + length as i64 } else { position - 1 };
    Ok(index.clamp(0, length as i64) as usize)
}

fn with_positions(found: Range<usize>, mut values: MultiValue) -> MultiValue {
    values.push_front(Value::Number(found.end as f64));
    values.push_front(Value::Number((found.start + 1) as f64));
    values
}

fn no_match() -> MultiValue {
    MultiValue::from_vec(vec![Value::Nil])
}

/// The result of one match.
struct Captures<'a> {
    lua: &'a Lua,
    text: &'a [u8],
    found: Range<usize>,
    captures: &'a [Capture],
}

impl Captures<'_> {
    /// The text of a capture, or else its position. A pattern without captures has the whole match as its first.
    fn get(&self, index: usize) -> mlua::Result<Result<&[u8], usize>> {
        match self.captures.get(index) {
            Some(Capture::Text(range)) => Ok(Ok(&self.text[range.clone()])),
            Some(Capture::Position(at)) => Ok(Err(at + 1)),
            Some(Capture::Open(_)) => Err(located(self.lua, "unfinished capture")),
            None if index == 0 => Ok(Ok(&self.text[self.found.clone()])),
            None => Err(located(self.lua, "invalid capture index")),
        }
    }

    fn values(&self, at_least_one: bool) -> mlua::Result<MultiValue> {
        self.first(self.captures.len().max(at_least_one.into()))
    }

    fn first(&self, count: usize) -> mlua::Result<MultiValue> {
        let value = |index| match self.get(index)? {
            Ok(text) => self.lua.create_string(text).map(Value::String),
            Err(position) => Ok(Value::Number(position as f64)),
        };
        (0..count).map(value).collect()
    }

    /// Appends a replacement string, with `%0` to `%9` filled in.
    fn expand(&self, template: &[u8], out: &mut Vec<u8>) -> mlua::Result<()> {
        let mut bytes = template.iter().copied();
        while let Some(byte) = bytes.next() {
            // Lua reads the terminator of the C string after a trailing `%`.
            match (byte == b'%').then(|| bytes.next().unwrap_or(0)) {
                None => out.push(byte),
                Some(b'0') => out.extend(&self.text[self.found.clone()]),
                Some(digit @ b'1'..=b'9') => match self.get(usize::from(digit - b'1'))? {
                    Ok(text) => out.extend(text),
                    Err(position) => out.extend(position.to_string().bytes()),
                },
                Some(escaped) => out.push(escaped),
            }
            check_buffer(self.lua, out.len())?;
        }
        Ok(())
    }
}
