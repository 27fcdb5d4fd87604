//! Extracts the logged-in user's name from a session value. Supports plain text, JSON, MessagePack, and the
//! serialization formats of Go, Java, PHP, Python and Ruby.
//!
//! Objects are never instantiated, and references are never expanded. Parsing any input therefore takes time
//! and memory proportional to its uncompressed length.
//!
//! This module is pure: it uses no clock, randomness or I/O.

mod document;
mod gob;
mod java;
mod marshal;
mod msgpack;
mod php;
mod pickle;
mod rails_cache;
#[cfg(test)]
mod tests;

use serde_json::Value;

use super::json::{may_be_json, parse_leniently};

/// Covers the paths of all built-in rules. Each level can parse the value twice more.
const LENIENT_JSON_LEVELS: usize = 6;

/// The field that contains the user name if a session stores the user as an object, such as Spring Security's
/// `User`.
const USERNAME_FIELD: &str = "username";
/// The field of a Spring Security OAuth or OpenID Connect user object that contains the user's attributes.
/// The user name is one of these attributes, and the object's `OAUTH_USERNAME_ATTRIBUTE_KEY_FIELD` field says
/// which.
const OAUTH_ATTRIBUTES_FIELD: &str = "attributes";
const OAUTH_USERNAME_ATTRIBUTE_KEY_FIELD: &str = "nameAttributeKey";
/// The field that holds the user name in a Spring Security SAML 2 user object. Read it only from objects that
/// also have a `sessionIndexes` field. In other objects, `name` may not be unique.
const SAML_NAME_FIELD: &str = "name";
const SAML_SESSION_INDEXES_FIELD: &str = "sessionIndexes";

/// Extracts the logged-in user's name from the value of a Redis hash field. `path` lists the nested field
/// names that lead to the user name within the value. If `path` is empty, the whole value is the user name,
/// unless the value is a serialized Java object.
pub(super) fn extract_principal_from_hash_field(bytes: &[u8], path: &[String]) -> Option<String> {
    if path.is_empty() && !bytes.starts_with(java::STREAM_HEADER) {
        String::from_utf8(bytes.into()).ok()
    } else {
        extract_principal_from_value(bytes, &[path])
    }
}

/// Extracts the user name from a serialized value. In JSON, the first of `paths` that leads to a name counts; other
/// formats use only the first path. Returns an empty string if there is no user, and `None` if there is no path or
/// the value cannot be parsed.
pub(crate) fn extract_principal_from_value(bytes: &[u8], paths: &[impl AsRef<[String]>]) -> Option<String> {
    let path = paths.first()?.as_ref();
    let bytes = strip_cache_wrapper(bytes);
    match path {
        // Spring Session removes an attribute by writing an empty value.
        _ if bytes.is_empty() => Some(String::new()),
        _ if bytes.starts_with(java::STREAM_HEADER) => java::extract_principal(bytes, path),
        [key] if bytes.starts_with(pickle::PICKLE_HEADER) => {
            pickle::extract_principal_from_pickle(bytes, key)
        }
        _ if rails_cache::is_entry(bytes) => rails_cache::extract_principal(bytes, path),
        _ if bytes.starts_with(marshal::HEADER) => marshal::extract_principal(bytes, path),
        _ if bytes.starts_with(php::ARRAY_HEADER) => php::extract_principal(bytes, path),
        _ if msgpack::starts_with_map(bytes) => msgpack::extract_principal(bytes, path),
        // This must precede JSON, because a gob starts with a length, which can be any ASCII character.
        _ if gob::starts_with_type_definition(bytes) => gob::extract_principal(bytes, path),
        _ if !may_be_json(bytes) => None,
        _ => {
            let document = parse_leniently(bytes, LENIENT_JSON_LEVELS)?;
            let mut names =
                paths.iter().filter_map(|path| extract_principal_from_json(&document, path.as_ref()));
            Some(names.find(|name| !name.is_empty()).unwrap_or_default())
        }
    }
}

/// Removes what a cache library adds to a serialized session. Python's cachelib puts `!` before a pickle, and
/// Laravel's cache serializes the session again, as a PHP string.
fn strip_cache_wrapper(bytes: &[u8]) -> &[u8] {
    match bytes {
        [b'!', pickled @ ..] if pickled.starts_with(pickle::PICKLE_HEADER) => pickled,
        _ => php::string_content(bytes).unwrap_or(bytes),
    }
}

fn extract_principal_from_json(document: &Value, path: &[String]) -> Option<String> {
    let user = path.iter().try_fold(document, |value, name| value.get(name))?;
    let oauth_name =
        || user.get(OAUTH_ATTRIBUTES_FIELD)?.get(user.get(OAUTH_USERNAME_ATTRIBUTE_KEY_FIELD)?.as_str()?);
    let saml_name = || user.get(SAML_SESSION_INDEXES_FIELD).and(user.get(SAML_NAME_FIELD));
    let devise_id = || find_devise_id(user, |value| value.as_array().map(Vec::as_slice));
    match user.get(USERNAME_FIELD).or_else(oauth_name).or_else(saml_name).or_else(devise_id).unwrap_or(user) {
        Value::String(name) => Some(name.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}

/// Returns the ID in `[[id], salt]`, which is how Devise stores a user. A composite primary key has no single ID.
fn find_devise_id<'a, T>(user: &'a T, as_list: impl Fn(&'a T) -> Option<&'a [T]>) -> Option<&'a T> {
    let [primary_key, _salt] = as_list(user)? else { return None };
    let [id] = as_list(primary_key)? else { return None };
    Some(id)
}
