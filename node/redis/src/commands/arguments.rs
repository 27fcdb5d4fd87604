//! Parses command arguments as Redis 7.0 does.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::borrow::Cow;

use crate::error::{Answer, NOT_AN_INTEGER, SYNTAX, error};
use crate::protocol::Reply;

/// The maximum number of bytes of client input that an error message quotes.
const REPEATED_BYTES_MAX: usize = 64;

/// Converts a subcommand or option name to uppercase for case-insensitive matching. Truncates long input.
pub(super) fn name_of(part: &[u8]) -> Cow<'_, str> {
    let mut name = String::from_utf8_lossy(&part[..part.len().min(REPEATED_BYTES_MAX)]);
    if name.bytes().any(|byte| byte.is_ascii_lowercase()) {
        name.to_mut().make_ascii_uppercase();
    }
    name
}

/// Truncates and escapes a command or option name, so that an error message can quote it.
pub(super) fn text(part: &[u8]) -> String {
    part[..part.len().min(REPEATED_BYTES_MAX)].escape_ascii().to_string()
}

pub(super) fn count(items: usize) -> Reply {
    Reply::Integer(i64::try_from(items).unwrap_or(i64::MAX))
}

pub(super) fn wrong_count<T>(command: &str) -> Answer<T> {
    error(format!("ERR wrong number of arguments for '{command}' command"))
}

/// Parses a 64-bit integer in canonical form: without a plus sign, leading zeros or spaces.
pub(super) fn integer(part: &[u8]) -> Answer<i64> {
    let is_canonical = matches!(part, [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]);
    let number = str::from_utf8(part).ok().filter(|_| is_canonical).and_then(|text| text.parse().ok());
    number.map_or_else(|| error(NOT_AN_INTEGER), Ok)
}

/// The format of an expiry argument: in seconds or milliseconds, and relative to now or to the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TimeForm {
    Ex,
    Px,
    ExAt,
    PxAt,
}

impl TimeForm {
    /// Converts an expiry argument in this format to milliseconds since the Unix epoch. Fails on overflow.
    pub(super) fn at_ms(self, time: i64, now_ms: u64, command: &str) -> Answer<i64> {
        let unit_ms = if matches!(self, Self::Ex | Self::ExAt) { 1_000 } else { 1 };
        let base_ms = if matches!(self, Self::Ex | Self::Px) { now_ms } else { 0 };
        let at_ms = time.checked_mul(unit_ms).and_then(|time_ms| time_ms.checked_add_unsigned(base_ms));
        at_ms.map_or_else(|| invalid_time(command), Ok)
    }

    /// Parses an expiry argument of `SET` or a similar command, which must be positive. Returns milliseconds
    /// since the Unix epoch.
    pub(super) fn parse_positive(self, part: &[u8], now_ms: u64, command: &str) -> Answer<u64> {
        match integer(part)? {
            time @ 1.. => Ok(self.at_ms(time, now_ms, command)?.unsigned_abs()),
            _ => invalid_time(command),
        }
    }
}

fn invalid_time<T>(command: &str) -> Answer<T> {
    error(format!("ERR invalid expire time in '{command}' command"))
}

/// The parsed options of a `SET` or `GETEX` command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Options<'a> {
    /// `Some(true)` for `XX` (the key must exist), and `Some(false)` for `NX` (the key must not exist).
    pub(super) must_exist: Option<bool>,
    pub(super) returns_old: bool,
    /// Whether the command has the `KEEPTTL` option (for `SET`) or the `PERSIST` option (for `GETEX`).
    pub(super) has_ttl_flag: bool,
    pub(super) time: Option<(TimeForm, &'a [u8])>,
}

impl<'a> Options<'a> {
    pub(super) fn parse(parts: &[&'a [u8]], is_set: bool) -> Answer<Self> {
        const FORMS: [(&str, TimeForm); 4] =
            [("EX", TimeForm::Ex), ("PX", TimeForm::Px), ("EXAT", TimeForm::ExAt), ("PXAT", TimeForm::PxAt)];
        let mut options = Self::default();
        let mut parts = parts.iter();
        while let Some(part) = parts.next() {
            let is = |name: &str| part.eq_ignore_ascii_case(name.as_bytes());
            if let Some((_, form)) = FORMS.into_iter().find(|(name, _)| is(name)) {
                let is_allowed =
                    !options.has_ttl_flag && options.time.is_none_or(|(earlier, _)| earlier == form);
                let Some(time) = parts.next().filter(|_| is_allowed) else { return error(SYNTAX) };
                options.time = Some((form, time));
            } else if is_set && is("NX") && options.must_exist != Some(true) {
                options.must_exist = Some(false);
            } else if is_set && is("XX") && options.must_exist != Some(false) {
                options.must_exist = Some(true);
            } else if is_set && is("GET") {
                options.returns_old = true;
            } else if is(if is_set { "KEEPTTL" } else { "PERSIST" }) && options.time.is_none() {
                options.has_ttl_flag = true;
            } else {
                return error(SYNTAX);
            }
        }
        Ok(options)
    }

    /// Returns the requested expiry time in milliseconds since the Unix epoch, or `None` if there is no
    /// expiry option.
    pub(super) fn expiry_ms(&self, now_ms: u64, command: &str) -> Answer<Option<u64>> {
        self.time.map(|(form, time)| form.parse_positive(time, now_ms, command)).transpose()
    }
}
