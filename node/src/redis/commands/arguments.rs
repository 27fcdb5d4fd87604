//! PURE. Reads the parts of commands.

use std::borrow::Cow;

use crate::redis::error::{Answer, NOT_AN_INTEGER, SYNTAX, error};
use crate::redis::keyspace::{Condition, Ttl};
use crate::redis::protocol::Reply;

/// The longest text of a client that an error repeats.
const REPEATED_BYTES_MAX: usize = 64;

/// A word in capitals, for comparison.
pub(super) fn name_of(part: &[u8]) -> Cow<'_, str> {
    let mut name = String::from_utf8_lossy(&part[..part.len().min(REPEATED_BYTES_MAX)]);
    if name.bytes().any(|byte| byte.is_ascii_lowercase()) {
        name.to_mut().make_ascii_uppercase();
    }
    name
}

/// A client's own words, as an error may repeat them.
pub(super) fn text(part: &[u8]) -> String {
    part[..part.len().min(REPEATED_BYTES_MAX)].escape_ascii().to_string()
}

/// How many there are.
pub(super) fn count(items: usize) -> Reply {
    Reply::Integer(i64::try_from(items).unwrap_or(i64::MAX))
}

/// A whole number.
pub(super) fn integer(part: &[u8]) -> Answer<i64> {
    let number = std::str::from_utf8(part).ok().and_then(|text| text.parse().ok());
    number.map_or_else(|| error(NOT_AN_INTEGER), Ok)
}

/// How a time is told: in seconds or milliseconds, from now or since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TimeForm {
    pub(super) unit_ms: i64,
    pub(super) is_from_now: bool,
}

pub(super) const SECONDS: TimeForm = TimeForm { unit_ms: 1_000, is_from_now: true };
pub(super) const MILLISECONDS: TimeForm = TimeForm { unit_ms: 1, is_from_now: true };

impl TimeForm {
    /// The form of an option: `EX`, `PX`, `EXAT` or `PXAT`.
    fn of(option: &str) -> Option<Self> {
        Some(match option {
            "EX" => SECONDS,
            "PX" => MILLISECONDS,
            "EXAT" => Self { is_from_now: false, ..SECONDS },
            "PXAT" => Self { is_from_now: false, ..MILLISECONDS },
            _ => return None,
        })
    }

    /// How many milliseconds from now a time is; less than 1 if it has passed.
    pub(super) fn read(self, part: &[u8], now_ms: u64) -> Answer<i64> {
        let time_ms = integer(part)?.checked_mul(self.unit_ms);
        let now_ms = if self.is_from_now { 0 } else { i64::try_from(now_ms).unwrap_or(i64::MAX) };
        time_ms.and_then(|time_ms| time_ms.checked_sub(now_ms)).map_or_else(|| error(NOT_AN_INTEGER), Ok)
    }
}

/// The options of `SET` and `GETEX`, in any order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Options {
    pub(super) condition: Condition,
    /// None: not told.
    pub(super) ttl: Option<Ttl>,
    /// Answer with what was there before.
    pub(super) returns_old: bool,
}

impl Options {
    pub(super) fn read(
        command: &str,
        parts: impl IntoIterator<Item: AsRef<[u8]>>,
        now_ms: u64,
    ) -> Answer<Self> {
        let mut read = Self { condition: Condition::None, ttl: None, returns_old: false };
        let mut parts = parts.into_iter();
        while let Some(part) = parts.next() {
            let option = name_of(part.as_ref());
            let form = TimeForm::of(&option);
            match (option.as_ref(), form) {
                ("NX", _) if read.condition != Condition::IfPresent => read.condition = Condition::IfAbsent,
                ("XX", _) if read.condition != Condition::IfAbsent => read.condition = Condition::IfPresent,
                ("GET", _) => read.returns_old = true,
                ("KEEPTTL", _) if read.ttl.is_none() => read.ttl = Some(Ttl::Keep),
                ("PERSIST", _) if read.ttl.is_none() => read.ttl = Some(Ttl::Longest),
                (_, Some(form)) if read.ttl.is_none() => {
                    let Some(time) = parts.next() else { return error(SYNTAX) };
                    read.ttl = Some(timeout(command, form, time.as_ref(), now_ms)?);
                }
                _ => return error(SYNTAX),
            }
        }
        Ok(read)
    }
}

/// A time-out that lies ahead.
pub(super) fn timeout(command: &str, form: TimeForm, part: &[u8], now_ms: u64) -> Answer<Ttl> {
    match u64::try_from(form.read(part, now_ms)?) {
        Ok(ms) if ms > 0 => Ok(Ttl::Ms(ms)),
        _ if !form.is_from_now => Ok(Ttl::Ms(1)),
        _ => error(format!("ERR invalid expire time in '{}' command", command.to_lowercase())),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn read(line: &'static str) -> Answer<Options> {
        let parts: Vec<Bytes> =
            line.split_whitespace().map(|part| Bytes::from_static(part.as_bytes())).collect();
        Options::read("SET", &parts, 1_000_000)
    }

    #[test]
    fn options_stand_in_any_order_and_case() {
        let expected =
            Options { condition: Condition::IfAbsent, ttl: Some(Ttl::Ms(5_000)), returns_old: true };
        for line in ["NX EX 5 GET", "get px 5000 nx", "EXAT 1005 NX GET", "Get Nx PxAt 1005000"] {
            assert_eq!(read(line), Ok(expected), "{line}");
        }
        assert_eq!(read("EXAT 1").unwrap().ttl, Some(Ttl::Ms(1)), "it ends at once");
        assert_eq!(read("XX KEEPTTL").unwrap().ttl, Some(Ttl::Keep));
        assert_eq!(read("").unwrap().ttl, None);
    }

    #[test]
    fn what_redis_refuses_is_refused_with_its_words() {
        for (line, told) in [
            ("NX XX", SYNTAX),
            ("EX", SYNTAX),
            ("EX 1 PX 1", SYNTAX),
            ("FOO", SYNTAX),
            ("EX x", NOT_AN_INTEGER),
            ("EX 9223372036854775807", NOT_AN_INTEGER),
            ("EX 0", "ERR invalid expire time in 'set' command"),
            ("PX -5", "ERR invalid expire time in 'set' command"),
        ] {
            assert_eq!(read(line), Err(Reply::Error(told.to_owned())), "{line}");
        }
    }
}
