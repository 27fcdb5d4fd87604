//! PURE. JSON objects as attributes, one for each member, so that requests and regions that change different members
//! keep each other's changes.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;
use serde::de::{MapAccess, Visitor};
use serde_json::value::RawValue;

/// Members of an object in their order, each value as it was written.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Members<'a>(pub(super) Vec<(Cow<'a, str>, &'a str)>);

/// The members of a text that is a JSON object. None if it is anything else, or if [`join`] would not give back every
/// byte of it: then it is kept as it is.
pub(super) fn split(text: &[u8]) -> Option<Members<'_>> {
    let text = std::str::from_utf8(text).ok()?;
    let members: Members<'_> = serde_json::from_str(text).ok()?;
    let pairs = members.0.iter().map(|(name, value)| (&**name, *value));
    (join(pairs) == text).then_some(members)
}

/// An object of these members, without spaces, as browsers and Node.js write it.
pub(super) fn join<'a>(members: impl Iterator<Item = (&'a str, &'a str)> + Clone) -> String {
    let bytes: usize = members.clone().map(|(name, value)| name.len() + value.len() + r#""":,"#.len()).sum();
    let mut text = String::with_capacity(bytes + 1);
    text.push('{');
    for (name, value) in members {
        if text.len() > 1 {
            text.push(',');
        }
        // RFC 8259, section 7: these characters alone must be escaped.
        if name.bytes().any(|byte| matches!(byte, ..0x20 | b'"' | b'\\')) {
            text.push_str(&serde_json::Value::from(name).to_string());
        } else {
            text.extend(["\"", name, "\""]);
        }
        text.push(':');
        text.push_str(value);
    }
    text.push('}');
    text
}

/// The name of a member, which is copied only if it has an escape.
#[derive(Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

/// The names in a JSON array; none in any other text.
pub(super) fn names(array: &str) -> Vec<Cow<'_, str>> {
    let names: Vec<Name<'_>> = serde_json::from_str(array).unwrap_or_default();
    names.into_iter().map(|name| name.0).collect()
}

impl Members<'_> {
    /// By name. None if a name stands twice.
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
            assert_eq!(join([(&*name, "1")].into_iter()), serde_json::json!({ &name: 1 }).to_string());
            assert_eq!(names(&serde_json::json!([name]).to_string()), [name]);
        }
    }
}
