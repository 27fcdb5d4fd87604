//! Splits JSON objects into members and joins them again. Each member is stored as its own attribute, so
//! concurrent changes to different members do not overwrite each other.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;
use serde::de::{MapAccess, Visitor};
use serde_json::value::RawValue;

/// The members of a JSON object in their original order. Each value is its original JSON text.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Members<'a>(pub(super) Vec<(Cow<'a, str>, &'a str)>);

/// Splits a JSON object into its members. Returns `None` if `text` is not an object, or if [`join_object`]
/// would not reproduce it byte for byte.
pub(super) fn split(text: &[u8]) -> Option<Members<'_>> {
    let text = std::str::from_utf8(text).ok()?;
    let members: Members<'_> = serde_json::from_str(text).ok()?;
    let pairs = members.0.iter().map(|(name, value)| (&**name, value.as_bytes()));
    (join(pairs) == text.as_bytes()).then_some(members)
}

/// The name of an object member, and its value as JSON text.
pub(super) type Member<'a> = (&'a str, &'a [u8]);

/// Removes the members that the JSON array `order` names from `members`, and returns them in that order.
/// `members` must be sorted by name.
pub(super) fn in_order<'a>(order: &str, members: &mut Vec<Member<'a>>) -> Vec<Member<'a>> {
    let mut ordered = Vec::with_capacity(members.len());
    for name in names(order) {
        let Ok(at) = members.binary_search_by(|(held, _)| held.bytes().cmp(name.bytes())) else { continue };
        // No JSON value is empty, so an empty one marks a member as taken.
        let (name, value) = &mut members[at];
        if !value.is_empty() {
            ordered.push((*name, std::mem::take(value)));
        }
    }
    members.retain(|(_, value)| !value.is_empty());
    ordered
}

/// Serializes members as a JSON object without whitespace, as `JSON.stringify` does.
pub(super) fn join<'a>(members: impl Iterator<Item = Member<'a>> + Clone) -> Vec<u8> {
    let bytes: usize = members.clone().map(|(name, value)| name.len() + value.len() + r#""":,"#.len()).sum();
    let mut text = Vec::with_capacity(bytes + 1);
    text.push(b'{');
    for (name, value) in members {
        if text.len() > 1 {
            text.push(b',');
        }
        if needs_escape(name) {
            text.extend(serde_json::Value::from(name).to_string().bytes());
        } else {
            text.push(b'"');
            text.extend_from_slice(name.as_bytes());
            text.push(b'"');
        }
        text.push(b':');
        text.extend_from_slice(value);
    }
    text.push(b'}');
    text
}

/// Returns whether `name` contains a character that JSON must escape (RFC 8259, section 7).
fn needs_escape(name: &str) -> bool {
    name.bytes().any(|byte| matches!(byte, ..0x20 | b'"' | b'\\'))
}

/// Returns whether the first non-whitespace byte of `value` can start a JSON document. This is a cheap check
/// before parsing.
pub(super) fn may_be_json(value: &[u8]) -> bool {
    let first = value.iter().find(|byte| !b" \t\r\n".contains(byte));
    first.is_some_and(|first| matches!(first, b'{' | b'[' | b'"' | b'-' | b'0'..=b'9' | b't' | b'f' | b'n'))
}

/// A member name that borrows from the input unless it contains an escape sequence.
#[derive(Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

/// Parses a JSON array of strings. Returns an empty list for any other input.
pub(super) fn names(array: &str) -> Vec<Cow<'_, str>> {
    let names: Vec<Name<'_>> = serde_json::from_str(array).unwrap_or_default();
    names.into_iter().map(|name| name.0).collect()
}

impl Members<'_> {
    /// Returns the members as a map, or `None` if a name occurs twice.
    pub(super) fn by_name(&self) -> Option<BTreeMap<&str, &str>> {
        let by_name: BTreeMap<&str, &str> = self.0.iter().map(|(name, value)| (&**name, *value)).collect();
        (by_name.len() == self.0.len()).then_some(by_name)
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Members<'a> {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Object;
        impl<'de> Visitor<'de> for Object {
            type Value = Vec<(Cow<'de, str>, &'de str)>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut members = Vec::new();
                while let Some((name, value)) = map.next_entry::<Name<'de>, &'de RawValue>()? {
                    members.push((name.0, value.get()));
                }
                Ok(members)
            }
        }
        deserializer.deserialize_map(Object).map(Members)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_split_is_joined_to_the_same_bytes_or_kept_whole() {
        let express =
            r#"{"cookie":{"originalMaxAge":60000,"expires":"2026-12-21T18:00:00.000Z"},"n":1.50,"ü\"":[]}"#;
        let members = split(express.as_bytes()).unwrap();
        assert_eq!(members.0.len(), 3);
        assert_eq!(members.by_name().unwrap()["n"], "1.50");
        assert_eq!(split(b"{}").unwrap(), Members::default());
        let whole =
            ["", "1", "[1]", "null", "{\"a\": 1}", "{\"a\":1} ", "{\"a\":1,}", "{\"\\u0061\":1}", "{\"a\":"];
        for text in whole {
            assert_eq!(split(text.as_bytes()), None, "{text}");
        }
        assert!(split(b"{\"a\":\"\xff\"}").is_none());
        assert!(split(br#"{"a":1,"a":2}"#).unwrap().by_name().is_none());
    }

    #[test]
    fn a_name_is_written_and_read_as_json_has_it() {
        for name in ('\0'..='\u{ff}').map(|character| format!("a{character}")) {
            assert_eq!(
                join([(&*name, &b"1"[..])].into_iter()),
                serde_json::json!({ &name: 1 }).to_string().as_bytes()
            );
            assert_eq!(names(&serde_json::json!([name]).to_string()), [name]);
        }
    }

    #[test]
    fn all_that_is_json_may_be() {
        for json in ["{}", " [1]", "\t\"a\"", "-1", "0", "\r\n9", "true", "false", "null"] {
            assert!(serde_json::from_str::<serde_json::Value>(json).is_ok() && may_be_json(json.as_bytes()));
        }
        for other in ["", "  ", "a:1:{}", "\u{80}\u{4}", "encrypted"] {
            assert!(!may_be_json(other.as_bytes()), "{other:?}");
        }
    }
}
