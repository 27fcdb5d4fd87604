//! Recognizes what Spring Session's indexed repositories do with their keys.
//!
//! They log out by writing a timeout of zero. That write deletes the key and recreates it with its content,
//! and with its user only as the last user. The new epoch wins over concurrent writes. Later writes are
//! discarded: while the key is live because of the zero, and afterward because of the epoch.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::sync::LazyLock;

use memchr::memmem;

use super::{Encoding, HashFields, KeyContent};

pub(super) const SECURITY_CONTEXT_FIELD: &[u8] = b"sessionAttr:SPRING_SECURITY_CONTEXT";
/// The paths to the user. `PrincipalNameIndexResolver` prefers the servlet or the reactive attribute to the security context.
const SPRING_USER_PATHS: [&[&str]; 3] = [
    &["sessionAttr:org.springframework.session.FindByIndexNameSessionRepository.PRINCIPAL_NAME_INDEX_NAME"],
    &["sessionAttr:PRINCIPAL_NAME_INDEX_NAME"],
    &["sessionAttr:SPRING_SECURITY_CONTEXT", "authentication", "principal"],
];
const TIMEOUT_FIELD: &[u8] = b"maxInactiveInterval";
const METADATA_FIELDS: [&[u8]; 3] = [b"creationTime", b"lastAccessedTime", TIMEOUT_FIELD];
/// `Integer.valueOf(0)` in Java serialization.
const SERIALIZED_ZERO: &[u8] =
    b"\xac\xed\x00\x05sr\x00\x11java.lang.Integer\x12\xe2\xa0\xa4\xf7\x81\x87\x38\x02\x00\x01\
    I\x00\x05valuexr\x00\x10java.lang.Number\x86\xac\x95\x1d\x0b\x94\xe0\x8b\x02\x00\x00xp\x00\x00\x00\x00";

pub(super) fn is_session_name(name: &[u8]) -> bool {
    memmem::find(name, b":sessions:").is_some()
}

pub(super) fn is_metadata_field(field: &[u8]) -> bool {
    METADATA_FIELDS.contains(&field)
}

pub(super) fn is_attribute_field(field: &[u8]) -> bool {
    field.starts_with(b"sessionAttr:")
}

pub(super) fn is_user_field(field: &[u8]) -> bool {
    SPRING_USER_PATHS.iter().any(|path| path[0].as_bytes() == field)
}

/// Returns the paths to a session's user, in order of preference.
pub(crate) fn user_paths() -> &'static [Vec<String>] {
    static PATHS: LazyLock<[Vec<String>; 3]> =
        LazyLock::new(|| SPRING_USER_PATHS.map(|path| path.iter().map(|part| (*part).to_owned()).collect()));
    &*PATHS
}

/// Returns whether a hash is a session, or the part of one that a stale write recreates.
pub(crate) fn is_spring_session(name: &[u8], fields: &HashFields<'_>) -> bool {
    is_session_name(name)
        && (fields.contains_key(TIMEOUT_FIELD)
            || fields.keys().all(|field| is_metadata_field(field))
            || fields.keys().any(|field| is_attribute_field(field)))
}

/// `RedisIndexedSessionRepository.deleteById` sets the timeout to zero instead of deleting the session, because the
/// listeners of its event still read it.
#[inline]
pub(super) fn is_logged_out_session(name: &[u8], content: &KeyContent<'_>) -> bool {
    let KeyContent::Hash(fields) = content else { return false };
    fields.get(TIMEOUT_FIELD).is_some_and(|value| is_logout_field(name, TIMEOUT_FIELD, value))
}

/// Returns what such a logout would leave of a session, without its attributes. Returns `None` if the session uses neither
/// Java serialization nor JSON.
pub(super) fn logged_out_fields(fields: &HashFields<'_>) -> Option<HashFields<'static>> {
    let zero = match Encoding::detect(fields.get(TIMEOUT_FIELD)?).0 {
        Encoding::Java => SERIALIZED_ZERO,
        Encoding::Json => b"0",
        _ => return None,
    };
    let value_of =
        |field: &[u8]| if field == TIMEOUT_FIELD { Some(zero) } else { fields.get(field).map(|it| &**it) };
    METADATA_FIELDS.into_iter().map(|field| Some((field.into(), value_of(field)?.to_vec().into()))).collect()
}

/// Returns whether writing this field to the hash `name` is such a logout.
#[inline]
pub(crate) fn is_logout_field(name: &[u8], field: &[u8], value: &[u8]) -> bool {
    field == TIMEOUT_FIELD && matches!(value, b"0" | SERIALIZED_ZERO) && is_session_name(name)
}

/// Returns whether `name` is the empty key whose `expired` event ends a session.
pub(crate) fn is_expiry_trigger(name: &[u8]) -> bool {
    memmem::find(name, b":sessions:expires:").is_some()
}

/// Returns whether `name` is the set of all sessions that expire in one minute.
pub(crate) fn is_expiration_set(name: &[u8]) -> bool {
    name.split_last_chunk::<13>().is_some_and(|(head, unix_ms)| {
        head.ends_with(b":expirations:") && unix_ms.iter().all(u8::is_ascii_digit)
    })
}
