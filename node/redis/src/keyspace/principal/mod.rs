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

use super::json::may_be_json;

/// Where a path ends at an object, this field of it has the name, as in Spring Security's `User`.
const USERNAME: &str = "username";
/// A user of OAuth or OpenID Connect there has a map of attributes, and the key of the one that is the name.
const ATTRIBUTES: &str = "attributes";
const NAME_KEY: &str = "nameAttributeKey";
/// A user of SAML 2 has these two fields. Of other objects `name` may be one that several users have.
const SAML_NAME: &str = "name";
const SAML_INDEXES: &str = "sessionIndexes";

/// As [`name_in`] for the field of a hash, which may also be the plain name.
pub(super) fn name_in_field(bytes: &[u8], path: &[String]) -> Option<String> {
    if path.is_empty() && !bytes.starts_with(java::MAGIC) {
        String::from_utf8(bytes.into()).ok()
    } else {
        name_in(bytes, path)
    }
}

/// The user that a value names at a path; empty for nobody. `None` if the value cannot be read.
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
