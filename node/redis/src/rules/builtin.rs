//! Recognizes the keys of well-known session libraries.
//!
//! A false match would silently discard an application's writes. A rule therefore matches a library's whole
//! key format or a signature in its value, and never only a prefix.
//!
//! Some libraries intentionally have no rule. oauth2-proxy, Authelia, gorilla's redistore, starsessions and
//! Flask-Session up to 0.5 reuse the cookie's ID after a delete, over pooled connections. For them, a new
//! login is indistinguishable from a stale write. The keys of Gitea, Moodle and mod_auth_openidc have no
//! distinctive prefix.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use sojourn_config::WriteAfterDeleteRule;

use super::id_format::{
    UUID_LEN, contains_subslice, has_id_format, is_base64url, is_lower_alphanumeric, is_lower_hex, is_uuid,
    split_off_suffix,
};

/// The number of bytes at the start of a value that are searched for the JSON structure of a known session
/// library.
const LIBRARY_DETECTION_SCAN_BYTES_MAX: usize = 1024;
/// The minimum length of a session ID at the end of a key name. If a key name does not end with such an ID,
/// the key's value is not inspected to detect which session library wrote it.
const TRAILING_SESSION_ID_LEN_MIN: usize = 24;

pub(super) const EXPRESS_KEY_PREFIX: &[u8] = b"sess:";
pub(super) const FLASK_KEY_PREFIX: &[u8] = b"session:";
const DJANGO_CACHED_DB_MARKER: &[u8] = b":django.contrib.sessions.cached_db";

/// A web session library whose Redis keys Sojourn recognizes without configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SessionLibrary {
    Aiohttp,
    AspNetTicketStore,
    BetterAuth,
    Django,
    /// The Node.js libraries express-session and @fastify/session, which use the same Redis stores.
    Express,
    Flask,
    Koa,
    Laravel,
    Magento,
    MediaWiki,
    /// The session handler of phpredis, which Nextcloud also uses.
    Php,
    /// The Redis session stores of the Ruby frameworks Rack and Rails.
    Rack,
    GoScs,
    Spring,
    Symfony,
}

impl SessionLibrary {
    /// Identifies the session library that wrote a key, from the key's name and value. The caller passes an
    /// empty `value` if the value is not available or is not a string.
    pub(super) fn detect(name: &[u8], value: &[u8]) -> Option<Self> {
        detect_by_prefix(name)
            .or_else(|| detect_by_suffix(name))
            .or_else(|| detect_by_json_structure(name, value))
    }

    pub(super) fn write_after_delete_rule(self) -> WriteAfterDeleteRule {
        match self {
            // These libraries generate a new ID when the cookie's session is missing, so only a stale request
            // writes a deleted key.
            Self::Aiohttp
            | Self::AspNetTicketStore
            | Self::BetterAuth
            | Self::Django
            | Self::Express
            | Self::Flask
            | Self::Koa
            | Self::Rack
            | Self::GoScs
            | Self::Spring => WriteAfterDeleteRule::Never,
            // These libraries can reuse the cookie's ID. A PHP request has its own connection, so that
            // connection's reads reveal whether a write is stale.
            Self::Laravel | Self::Magento | Self::MediaWiki | Self::Php | Self::Symfony => {
                WriteAfterDeleteRule::IfSeenAbsent
            }
        }
    }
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
    let Some((head, id)) = split_off_suffix(name, 40) else { return false };
    let Some((b':' | b'_' | b'-', prefix)) = head.split_last() else { return false };
    let prefix = prefix.strip_suffix(b"_").unwrap_or(prefix);
    let has_prefix = prefix.ends_with(b"_database")
        || prefix.ends_with(b"-database")
        || (prefix.ends_with(b"cache") && contains_subslice(prefix, b"database"));
    // Exclude hexadecimal IDs. Cache entries and rate limiters use the same prefix, and are often named by a
    // SHA-1 hash of the same length.
    has_prefix && id.iter().all(u8::is_ascii_alphanumeric) && !id.iter().all(is_lower_hex)
}

/// Identifies a session library by the structure of the JSON value that it writes, regardless of the key's
/// prefix.
pub(super) fn detect_by_json_structure(name: &[u8], value: &[u8]) -> Option<SessionLibrary> {
    if !value.starts_with(b"{") || !ends_with_session_id(name) {
        return None;
    }
    let start = value.get(..LIBRARY_DETECTION_SCAN_BYTES_MAX).unwrap_or(value);
    if starts_with_express_cookie_json(start) {
        Some(SessionLibrary::Express)
    } else if ends_with_koa_expiry_fields(value) {
        Some(SessionLibrary::Koa)
    } else if is_session_from_better_auth_library(name, start) {
        Some(SessionLibrary::BetterAuth)
    } else {
        None
    }
}

pub(super) fn ends_with_session_id(name: &[u8]) -> bool {
    split_off_suffix(name, TRAILING_SESSION_ID_LEN_MIN).is_some_and(|(_, id)| id.iter().all(is_base64url))
}

/// Returns whether `value` starts like a session of the express-session library: JSON whose first member is a
/// `cookie` object that contains `originalMaxAge`.
fn starts_with_express_cookie_json(value: &[u8]) -> bool {
    let members =
        value.strip_prefix(br#"{"cookie":{"#).and_then(|rest| rest.split(|byte| *byte == b'}').next());
    members.is_some_and(|members| contains_subslice(members, br#""originalMaxAge":"#))
}

/// Returns whether `value` ends with the members that koa-session appends: `_expire` and `_maxAge`, or
/// `_session` for a cookie without an expiry.
fn ends_with_koa_expiry_fields(value: &[u8]) -> bool {
    let Some(members) = value.strip_suffix(b"}") else { return false };
    let before_max_age = strip_trailing_digits(members).strip_suffix(br#","_maxAge":"#);
    before_max_age.is_some_and(|rest| strip_trailing_digits(rest).ends_with(br#""_expire":"#))
        || members.ends_with(br#","_session":true"#)
}

fn strip_trailing_digits(text: &[u8]) -> &[u8] {
    let digits = text.iter().rev().take_while(|byte| byte.is_ascii_digit()).count();
    &text[..text.len() - digits]
}

/// Returns whether `value` is a session of the Better Auth library. The `token` member of such a session
/// equals the last 32 bytes of the key's `name`.
fn is_session_from_better_auth_library(name: &[u8], value: &[u8]) -> bool {
    const TOKEN_MEMBER_PREFIX: &[u8] = br#""token":""#;
    const TOKEN_LEN: usize = 32;
    let Some(session) = value.strip_prefix(br#"{"session":{"#) else { return false };
    let Some((_, token)) = split_off_suffix(name, TOKEN_LEN) else { return false };
    session
        .windows(TOKEN_MEMBER_PREFIX.len() + TOKEN_LEN)
        .any(|window| window.strip_prefix(TOKEN_MEMBER_PREFIX) == Some(token))
}
