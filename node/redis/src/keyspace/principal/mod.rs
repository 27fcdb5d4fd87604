//! Reads the logged-in user from a session value. Supports plain text, JSON, MessagePack, and the serialization formats
//! of Go, Java, PHP, Python and Ruby.
//!
//! Each format's parser builds a [`document::Document`], in which [`lookup`] follows a path. Objects are never
//! instantiated, and references are never expanded. Parsing any input therefore takes time and memory proportional to
//! its uncompressed length.
//!
//! This module is pure: it uses no clock, randomness or I/O.

mod custom_user;
mod document;
mod encoding;
mod fiber;
mod gob;
mod java;
mod java_classes;
mod json;
mod lookup;
mod marshal;
mod msgpack;
mod notation;
mod oidc;
mod path;
mod php;
mod pickle;
mod rails_cache;
mod spring_classes;
mod spring_security;
mod symfony;
#[cfg(test)]
mod tests;

use self::document::Value;
pub(crate) use self::encoding::Encoding;
pub(crate) use self::fiber::FIBER_USER_PATHS;
pub(crate) use self::oidc::{OidcClaims, read_oidc_claims};

/// What a session's content says about its user.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StoredUser {
    /// Nobody is logged in.
    Anonymous,
    /// Somebody may be logged in.
    Unreadable,
    /// Somebody is logged in, and several fields could be their name.
    Ambiguous,
    /// The only likely name in an application's own Spring principal. Its `getUsername()` may still return another.
    Inferred(String),
    Named(String),
}

impl StoredUser {
    /// Returns the first name, or else the result that is the least certain to be anonymous.
    pub(super) fn first_named(results: impl IntoIterator<Item = Self>) -> Self {
        let mut unnamed = Self::Anonymous;
        for result in results {
            if matches!(result, Self::Named(_) | Self::Inferred(_)) {
                return result;
            }
            unnamed = unnamed.max(result);
        }
        unnamed
    }

    /// Returns the user's name, which is empty if nobody is logged in, or `None` if it is unknown.
    pub(super) fn into_principal(self) -> Option<String> {
        match self {
            Self::Named(name) | Self::Inferred(name) => Some(name),
            Self::Anonymous => Some(String::new()),
            Self::Unreadable | Self::Ambiguous => None,
        }
    }
}

/// Reads the user from the value of a Redis hash field. `path` lists the nested field names that lead to the user name
/// within the value. If `path` is empty, the whole value is the user name, unless the value is a serialized Java object.
pub(super) fn read_user_from_hash_field(bytes: &[u8], path: &[String]) -> StoredUser {
    if path.is_empty() && !bytes.is_empty() && !bytes.starts_with(java::STREAM_HEADER) {
        String::from_utf8(bytes.into()).map_or(StoredUser::Unreadable, StoredUser::Named)
    } else {
        read_user_from_value(bytes, &[path])
    }
}

/// Reads the user from a serialized value. The first of `paths` that leads to a name counts.
pub(super) fn read_user_from_value(bytes: &[u8], paths: &[impl AsRef<[String]>]) -> StoredUser {
    if paths.is_empty() {
        return StoredUser::Unreadable;
    }
    // Spring Session removes an attribute by writing an empty value, and PHP writes one for an empty session.
    if bytes.is_empty() {
        return StoredUser::Anonymous;
    }
    let user = read_session(bytes, |session| {
        if fiber::are_default_paths(paths) {
            return fiber::read_user(session, paths);
        }
        StoredUser::first_named(paths.iter().map(|path| lookup::find_user(session, path.as_ref())))
    });
    user.unwrap_or(StoredUser::Unreadable)
}

/// Parses `value` and passes the session in it to `read`.
fn read_session<T>(value: &[u8], read: impl FnOnce(Value<'_>) -> T) -> Option<T> {
    let (encoding, bytes) = Encoding::detect(value);
    let (document, session) = match encoding {
        Encoding::Gob => gob::parse(bytes),
        Encoding::Java => java::parse(bytes),
        Encoding::Json => json::parse(bytes),
        Encoding::Marshal => marshal::parse(bytes),
        Encoding::MessagePack => msgpack::parse(bytes),
        Encoding::PhpArray => php::parse(bytes),
        Encoding::PhpSession => php::parse_session(bytes),
        Encoding::Pickle => pickle::parse(bytes),
        Encoding::RailsCacheEntry => return rails_cache::read_session(bytes, read),
        Encoding::Unknown => None,
    }?;
    Some(read(document.get(session)))
}
