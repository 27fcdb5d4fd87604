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
use super::document::may_be_json;

/// Where a path ends at an object, this field of it has the name, as in Spring Security's `User`.
const USERNAME: &str = "username";
/// A user of OAuth or OpenID Connect there has a map of attributes, and the key of the one that is the name.
const ATTRIBUTES: &str = "attributes";
const NAME_KEY: &str = "nameAttributeKey";
/// A user of SAML 2 has these two fields. Of other objects `name` may be one that several users have.
const SAML_NAME: &str = "name";
const SAML_INDEXES: &str = "sessionIndexes";

/// Who is logged in after these changes, if they tell it: nobody is an empty name. `path` says where it stands.
pub(super) fn principal(path: &[String], changes: &pb::Changes) -> Option<String> {
    let (first, rest) = path.split_first()?;
    let (value, rest) = match (changes.set_attributes.get(VALUE), changes.set_attributes.get(first)) {
        (Some(whole), _) => (whole, path),
        (None, Some(member)) => (member, rest),
        (None, None) => return changes.remove_attributes.contains(first).then(String::new),
    };
    let bytes = bytes_of(value);
    let is_serialized = bytes.starts_with(java::MAGIC) || matches!(value.kind, Some(Kind::Json(_)));
    if rest.is_empty() && !is_serialized {
        String::from_utf8(bytes.into()).ok()
    } else {
        name_in(&bytes, rest)
    }
}

/// As [`principal`], by the path within one value.
pub(super) fn name_in(bytes: &[u8], path: &[String]) -> Option<String> {
    match path {
        // So Spring removes an attribute.
        _ if bytes.is_empty() => Some(String::new()),
        _ if bytes.starts_with(java::MAGIC) => java::name_at(bytes, path),
        [key] if bytes.starts_with(pickle::MAGIC) => pickle::name_at(bytes, key),
        _ if !may_be_json(bytes) => None,
        _ => Some(json_name_at(&serde_json::from_slice(bytes).ok()?, path).unwrap_or_default()),
    }
}

fn json_name_at(document: &Value, path: &[String]) -> Option<String> {
    let found = path.iter().try_fold(document, |value, name| value.get(name))?;
    let of_oauth = || found.get(ATTRIBUTES)?.get(found.get(NAME_KEY)?.as_str()?);
    let of_saml = || found.get(SAML_INDEXES).and(found.get(SAML_NAME));
    match found.get(USERNAME).or_else(of_oauth).or_else(of_saml).unwrap_or(found) {
        Value::String(name) => Some(name.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}
