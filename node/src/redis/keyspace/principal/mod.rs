//! PURE. Finds the name of the user in what a session library writes: text, JSON, a pickle of Python, or serialised
//! objects of Java.
//!
//! The last two are walked through here, and no object is built of them: whatever a client sends takes time and memory
//! in proportion to its length.

mod java;
mod pickle;
#[cfg(test)]
mod tests;

use serde_json::Value;
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::value::Kind;

use super::content::{VALUE, bytes_of};

/// Where a path ends at an object, this field of it has the name, as in Spring Security's `User`.
const USERNAME: &str = "username";
/// A user of OAuth or OpenID Connect there has a map of attributes, and the key of the one that is the name.
const ATTRIBUTES: &str = "attributes";
const NAME_KEY: &str = "nameAttributeKey";

/// Who is logged in after these changes, if they tell it: nobody is an empty name. `path` says where it stands.
pub(super) fn principal(path: &[String], changes: &pb::Changes) -> Option<String> {
    let (first, rest) = path.split_first()?;
    let (value, rest) = match (changes.set_attributes.get(VALUE), changes.set_attributes.get(first)) {
        (Some(whole), _) => (whole, path),
        (None, Some(member)) => (member, rest),
        (None, None) => return changes.remove_attributes.contains(first).then(String::new),
    };
    let bytes = bytes_of(value);
    match rest {
        // So Spring removes an attribute.
        _ if bytes.is_empty() => Some(String::new()),
        _ if bytes.starts_with(java::MAGIC) => java::name_at(&bytes, rest),
        [key] if bytes.starts_with(pickle::MAGIC) => pickle::name_at(&bytes, key),
        [] if !matches!(value.kind, Some(Kind::Json(_))) => String::from_utf8(bytes.into()).ok(),
        _ => Some(json_name_at(&serde_json::from_slice(&bytes).ok()?, rest).unwrap_or_default()),
    }
}

/// Whether a value is in one of the binary forms that may name a user.
pub(super) fn is_serialized(value: &[u8]) -> bool {
    value.starts_with(java::MAGIC) || value.starts_with(pickle::MAGIC)
}

fn json_name_at(document: &Value, path: &[String]) -> Option<String> {
    let found = path.iter().try_fold(document, |value, name| value.get(name))?;
    let of_oauth = || found.get(ATTRIBUTES)?.get(found.get(NAME_KEY)?.as_str()?);
    match found.get(USERNAME).or_else(of_oauth).unwrap_or(found) {
        Value::String(name) => Some(name.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}
