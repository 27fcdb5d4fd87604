//! Recognizes the default key names of session libraries.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use super::id_format::{
    UUID_LEN, contains_subslice, ends_with_id, has_id_format, is_base64url, is_lower_alphanumeric,
    is_lower_hex, is_uuid, split_off_suffix,
};
use super::session_library::SessionLibrary;

/// The content of a key is searched for a signature only if its name ends with an ID of this length.
const SESSION_ID_LEN_MIN: usize = 20;
const LARAVEL_ID_LEN: usize = 40;

pub(super) const EXPRESS_KEY_PREFIX: &[u8] = b"sess:";
pub(super) const FLASK_KEY_PREFIX: &[u8] = b"session:";
const DJANGO_CACHED_DB_MARKER: &[u8] = b":django.contrib.sessions.cached_db";

/// Returns the library whose default key format `name` has.
pub(super) fn find(name: &[u8]) -> Option<SessionLibrary> {
    detect_by_prefix(name).or_else(|| detect_by_suffix(name))
}

/// PHP's IDs can also contain commas, and a site's own can use standard Base64.
pub(super) fn ends_with_session_id(name: &[u8]) -> bool {
    ends_with_id(name, SESSION_ID_LEN_MIN, |byte| {
        is_base64url(byte) | matches!(byte, b',' | b'+' | b'/' | b'=')
    })
}

/// Excludes hexadecimal IDs, because cache entries and rate limiters are often named by a SHA-1 hash of that length.
pub(super) fn ends_with_laravel_id(name: &[u8]) -> bool {
    ends_with_id(name, LARAVEL_ID_LEN, u8::is_ascii_alphanumeric)
        && !ends_with_id(name, LARAVEL_ID_LEN, is_lower_hex)
}

/// Returns whether the key only caches a session. Django's `cached_db` reads its database after any miss or error, so
/// no reply can end that session.
pub(crate) fn is_cached_session(name: &[u8]) -> bool {
    split_off_suffix(name, 32).is_some_and(|(head, _)| head.ends_with(DJANGO_CACHED_DB_MARKER))
}

/// Identifies a session library whose key names consist of a fixed prefix and a session ID.
fn detect_by_prefix(name: &[u8]) -> Option<SessionLibrary> {
    let has_format =
        |prefix: &[u8], is_valid_id: fn(&[u8]) -> bool| name.strip_prefix(prefix).is_some_and(is_valid_id);
    if has_format(EXPRESS_KEY_PREFIX, |id| has_id_format(id, 32, is_base64url)) {
        Some(SessionLibrary::Express)
    } else if has_format(FLASK_KEY_PREFIX, |id| {
        has_id_format(id, 43, is_base64url) || has_id_format(id, 32, is_base64url)
    }) {
        Some(SessionLibrary::Flask)
    } else if has_format(b"PHPREDIS_SESSION:", is_php_session_id) {
        Some(SessionLibrary::Php)
    } else if has_format(b"koa:sess:", |id| has_id_format(id, 32, is_base64url)) {
        Some(SessionLibrary::Koa)
    } else if has_format(b"scs:session:", |id| has_id_format(id, 43, is_base64url)) {
        Some(SessionLibrary::GoScs)
    } else if has_format(b"AIOHTTP_SESSION_", |id| has_id_format(id, 32, is_lower_hex)) {
        Some(SessionLibrary::Aiohttp)
    } else if has_format(b"sf_s", is_default_php_session_id) {
        Some(SessionLibrary::Symfony)
    } else if has_format(b"sess_", is_default_php_session_id) {
        Some(SessionLibrary::Magento)
    } else {
        None
    }
}

/// Returns whether `id` is a valid PHP session ID under any PHP configuration. Such IDs never contain `_`, so
/// the lock keys of phpredis, which end with `_LOCK`, do not match.
fn is_php_session_id(id: &[u8]) -> bool {
    let in_alphabet = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b',' | b'-');
    (22..=256).contains(&id.len()) && id.iter().all(in_alphabet)
}

/// Returns whether `id` is a session ID that PHP generates with its default settings or its sample `php.ini`.
/// This strict check is used for key prefixes that are too short to identify a library reliably.
fn is_default_php_session_id(id: &[u8]) -> bool {
    matches!(id.len(), 26 | 32) && id.iter().all(is_lower_alphanumeric)
}

/// Identifies a session library whose key names start with an application-defined prefix, and end with a
/// fixed string and a session ID.
fn detect_by_suffix(name: &[u8]) -> Option<SessionLibrary> {
    let has_format = |marker: &[u8], len: usize, is_valid_id: fn(&[u8]) -> bool| {
        split_off_suffix(name, len).is_some_and(|(head, id)| head.ends_with(marker) && is_valid_id(id))
    };
    let is_lowercase_id: fn(&[u8]) -> bool = |id| id.iter().all(is_lower_alphanumeric);
    if has_format(b":django.contrib.sessions.cache", 32, is_lowercase_id)
        || has_format(DJANGO_CACHED_DB_MARKER, 32, is_lowercase_id)
    {
        Some(SessionLibrary::Django)
    } else if has_format(b":sessions:", UUID_LEN, is_uuid) {
        Some(SessionLibrary::Spring)
    } else if has_format(b"AuthSessionStore-", UUID_LEN, is_uuid) {
        Some(SessionLibrary::AspNetTicketStore)
    } else if has_format(b":MWSession:", 32, is_lowercase_id) {
        Some(SessionLibrary::MediaWiki)
    } else if is_rack_key(name) {
        Some(SessionLibrary::Rack)
    } else if is_laravel_key(name) {
        Some(SessionLibrary::Laravel)
    } else {
        None
    }
}

/// Returns whether `name` is a session key of Ruby's Rack. Such a key consists of a prefix such as `shop:`,
/// the format version `2::`, and the SHA-256 hash of the session ID. Names that only resemble this format,
/// such as those with `v2::` or `42::`, do not match.
fn is_rack_key(name: &[u8]) -> bool {
    let Some((head, digest)) = split_off_suffix(name, 64) else { return false };
    let Some(namespace) = head.strip_suffix(b"2::") else { return false };
    let is_version =
        namespace.ends_with(b"session") || !namespace.last().is_some_and(u8::is_ascii_alphanumeric);
    is_version && digest.iter().all(is_lower_hex)
}

/// Returns whether `name` is a Laravel session key. Such a key consists of a database prefix
/// (`shop_database_`), a cache prefix (`shop_cache:`, or empty in Laravel 11), and 40 letters and digits.
fn is_laravel_key(name: &[u8]) -> bool {
    let Some((head, _)) = split_off_suffix(name, LARAVEL_ID_LEN) else { return false };
    let Some((b':' | b'_' | b'-', prefix)) = head.split_last() else { return false };
    let prefix = prefix.strip_suffix(b"_").unwrap_or(prefix);
    let has_prefix = prefix.ends_with(b"_database")
        || prefix.ends_with(b"-database")
        || (prefix.ends_with(b"cache") && contains_subslice(prefix, b"database"));
    has_prefix && ends_with_laravel_id(name)
}
