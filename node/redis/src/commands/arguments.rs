//! Parses command arguments as Redis 7.0 does.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::borrow::Cow;
use std::num::FpCategory;

use crate::error::{CommandResult, NOT_AN_INTEGER_ERROR, SYNTAX_ERROR, fail_with_reply};
use crate::keyspace::DATABASE_COUNT;
use crate::protocol::Reply;

/// The maximum number of bytes of client input that an error message quotes.
const INPUT_QUOTED_IN_ERROR_BYTES_MAX: usize = 64;

/// Converts a subcommand or option name to uppercase for case-insensitive matching. Truncates long input.
pub(crate) fn uppercase_keyword(keyword: &[u8]) -> Cow<'_, str> {
    let mut name = String::from_utf8_lossy(&keyword[..keyword.len().min(INPUT_QUOTED_IN_ERROR_BYTES_MAX)]);
    if name.bytes().any(|byte| byte.is_ascii_lowercase()) {
        name.to_mut().make_ascii_uppercase();
    }
    name
}

/// Truncates and escapes a command or option name, so that an error message can quote it.
pub(crate) fn escape_for_error_message(argument: &[u8]) -> String {
    argument[..argument.len().min(INPUT_QUOTED_IN_ERROR_BYTES_MAX)].escape_ascii().to_string()
}

pub(crate) fn count_to_reply(items: usize) -> Reply {
    Reply::Integer(i64::try_from(items).unwrap_or(i64::MAX))
}

pub(crate) fn wrong_arity_error<T>(command: &str) -> CommandResult<T> {
    fail_with_reply(format!("ERR wrong number of arguments for '{command}' command"))
}

/// Parses a 64-bit integer in canonical form: without a plus sign, leading zeros or spaces.
pub(crate) fn parse_integer(argument: &[u8]) -> CommandResult<i64> {
    let is_canonical = matches!(argument, [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]);
    let number = str::from_utf8(argument).ok().filter(|_| is_canonical).and_then(|text| text.parse().ok());
    number.map_or_else(|| fail_with_reply(NOT_AN_INTEGER_ERROR), Ok)
}

/// Parses a decimal number or an infinity. Rejects a number that overflows or underflows.
pub(super) fn parse_score(argument: &[u8]) -> CommandResult<f64> {
    let mut mantissa = argument.iter().take_while(|byte| !matches!(byte, b'e' | b'E'));
    let has_nonzero_digit = mantissa.any(|byte| matches!(byte, b'1'..=b'9'));
    let is_valid = |score: &f64| match score.classify() {
        FpCategory::Nan => false,
        FpCategory::Infinite | FpCategory::Zero => !has_nonzero_digit,
        FpCategory::Normal | FpCategory::Subnormal => true,
    };
    let score = str::from_utf8(argument).ok().and_then(|text| text.parse().ok()).filter(is_valid);
    score.map_or_else(|| fail_with_reply("ERR value is not a valid float"), Ok)
}

pub(super) fn parse_scan_cursor(argument: &[u8]) -> CommandResult<u64> {
    // Redis uses `strtoul`, which reads an empty string as 0 and wraps a negative number.
    let parse = |text: &str| match text {
        "" => Some(0),
        _ => text.parse().or_else(|_| text.parse().map(i64::cast_unsigned)).ok(),
    };
    let cursor = str::from_utf8(argument).ok().and_then(parse);
    cursor.map_or_else(|| fail_with_reply("ERR invalid cursor"), Ok)
}

/// Parses the argument of `SELECT`.
pub(crate) fn parse_database(argument: &[u8]) -> CommandResult<u32> {
    match u32::try_from(parse_integer(argument)?) {
        Ok(database) if database < DATABASE_COUNT => Ok(database),
        _ => fail_with_reply("ERR DB index is out of range"),
    }
}

/// The options that follow the cursor of `SCAN`, `HSCAN`, `SSCAN` or `ZSCAN`.
pub(super) struct ScanOptions<'a> {
    pub(super) pattern: &'a [u8],
    pub(super) count: Option<usize>,
    pub(super) key_type: Option<&'a [u8]>,
}

impl<'a> ScanOptions<'a> {
    pub(super) fn parse(parts: &[&'a [u8]]) -> CommandResult<Self> {
        let mut options = Self { pattern: b"*", count: None, key_type: None };
        for option in parts.chunks(2) {
            match (uppercase_keyword(option[0]).as_ref(), option.get(1)) {
                ("MATCH", Some(argument)) => options.pattern = argument,
                ("COUNT", Some(argument)) => match usize::try_from(parse_integer(argument)?) {
                    Ok(count @ 1..) => options.count = Some(count),
                    _ => return fail_with_reply(SYNTAX_ERROR),
                },
                ("TYPE", Some(argument)) => options.key_type = Some(argument),
                _ => return fail_with_reply(SYNTAX_ERROR),
            }
        }
        Ok(options)
    }
}

/// The format of an expiry argument: in seconds or milliseconds, and relative to now or to the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExpiryFormat {
    RelativeSeconds,
    RelativeMillis,
    UnixSeconds,
    UnixMillis,
}

impl ExpiryFormat {
    /// Converts an expiry argument in this format to milliseconds since the Unix epoch. Fails on overflow.
    pub(super) fn to_unix_ms(self, time: i64, now_ms: u64, command: &str) -> CommandResult<i64> {
        let unit_ms = if matches!(self, Self::RelativeSeconds | Self::UnixSeconds) { 1_000 } else { 1 };
        let base_ms = if matches!(self, Self::RelativeSeconds | Self::RelativeMillis) { now_ms } else { 0 };
        let at_ms = time.checked_mul(unit_ms).and_then(|time_ms| time_ms.checked_add_unsigned(base_ms));
        at_ms.map_or_else(|| invalid_expiry_error(command), Ok)
    }

    /// Parses an expiry argument of `SET` or a similar command, which must be positive. Returns milliseconds
    /// since the Unix epoch.
    pub(super) fn parse_positive_expiry(
        self,
        argument: &[u8],
        now_ms: u64,
        command: &str,
    ) -> CommandResult<u64> {
        match parse_integer(argument)? {
            time @ 1.. => Ok(self.to_unix_ms(time, now_ms, command)?.unsigned_abs()),
            _ => invalid_expiry_error(command),
        }
    }
}

fn invalid_expiry_error<T>(command: &str) -> CommandResult<T> {
    fail_with_reply(format!("ERR invalid expire time in '{command}' command"))
}

/// The parsed options of a `SET` or `GETEX` command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SetCommandOptions<'a> {
    /// `Some(true)` for `XX` (the key must exist), and `Some(false)` for `NX` (the key must not exist).
    pub(super) required_key_existence: Option<bool>,
    pub(super) returns_old_value: bool,
    /// Whether the command has the `KEEPTTL` option (for `SET`) or the `PERSIST` option (for `GETEX`).
    pub(super) has_keepttl_or_persist_option: bool,
    pub(super) expiry_argument: Option<(ExpiryFormat, &'a [u8])>,
}

impl<'a> SetCommandOptions<'a> {
    pub(super) fn parse(parts: &[&'a [u8]], is_set_command: bool) -> CommandResult<Self> {
        const EXPIRY_OPTIONS: [(&str, ExpiryFormat); 4] = [
            ("EX", ExpiryFormat::RelativeSeconds),
            ("PX", ExpiryFormat::RelativeMillis),
            ("EXAT", ExpiryFormat::UnixSeconds),
            ("PXAT", ExpiryFormat::UnixMillis),
        ];
        let mut options = Self::default();
        let mut parts = parts.iter();
        while let Some(part) = parts.next() {
            let is_option = |name: &str| part.eq_ignore_ascii_case(name.as_bytes());
            if let Some((_, expiry_format)) = EXPIRY_OPTIONS.into_iter().find(|(name, _)| is_option(name)) {
                let is_allowed = !options.has_keepttl_or_persist_option
                    && options.expiry_argument.is_none_or(|(earlier, _)| earlier == expiry_format);
                let Some(time) = parts.next().filter(|_| is_allowed) else {
                    return fail_with_reply(SYNTAX_ERROR);
                };
                options.expiry_argument = Some((expiry_format, time));
            } else if is_set_command && is_option("NX") && options.required_key_existence != Some(true) {
                options.required_key_existence = Some(false);
            } else if is_set_command && is_option("XX") && options.required_key_existence != Some(false) {
                options.required_key_existence = Some(true);
            } else if is_set_command && is_option("GET") {
                options.returns_old_value = true;
            } else if is_option(if is_set_command { "KEEPTTL" } else { "PERSIST" })
                && options.expiry_argument.is_none()
            {
                options.has_keepttl_or_persist_option = true;
            } else {
                return fail_with_reply(SYNTAX_ERROR);
            }
        }
        Ok(options)
    }

    /// Returns the requested expiry time in milliseconds since the Unix epoch, or `None` if there is no
    /// expiry option.
    pub(super) fn expiry_ms(&self, now_ms: u64, command: &str) -> CommandResult<Option<u64>> {
        self.expiry_argument
            .map(|(expiry_format, time)| expiry_format.parse_positive_expiry(time, now_ms, command))
            .transpose()
    }
}
