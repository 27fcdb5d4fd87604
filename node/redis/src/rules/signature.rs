//! Recognizes what session libraries write into their keys.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use memchr::memmem;

use super::id_format::{
    UUID_LEN, contains_subslice, ends_with_id, is_base64url, is_lower_alphanumeric, is_lower_hex, is_uuid,
    split_off_suffix,
};
use super::key_format::{ends_with_laravel_id, ends_with_session_id};
use super::session_library::SessionLibrary;
use crate::keyspace::{Encoding, HashFields, KeyContent, is_spring_session};

/// How many bytes at the start of a value are searched for a signature that must be near it.
const HEAD_BYTES: usize = 1024;
/// The shortest text that can be an encrypted session. Anything shorter is a name, a number or a token.
const ENCRYPTED_TEXT_BYTES_MIN: usize = 64;
/// The fields that Magento's session handler writes.
const MAGENTO_FIELDS: [&[u8]; 6] = [b"data", b"lock", b"pid", b"req", b"wait", b"writes"];
/// The start of PHP's binary serialization format.
const IGBINARY_HEADER: &[u8] = &[0, 0, 0, 2];
/// `{"iv":"` in Base64, with which Laravel's encrypter starts.
const LARAVEL_CIPHERTEXT_START: &[u8] = b"eyJpdiI6I";

/// Returns the library whose signature is in `content`, if `name` ends with one of its IDs.
pub(super) fn find(name: &[u8], content: &KeyContent<'_>) -> Option<SessionLibrary> {
    match content {
        _ if !ends_with_session_id(name) => None,
        KeyContent::String(value) => find_in_string(name, value),
        KeyContent::Hash(fields) => is_spring_session(name, fields).then_some(SessionLibrary::Spring),
        KeyContent::Set(_) | KeyContent::SortedSet(_) => None,
    }
}

fn find_in_string(name: &[u8], value: &[u8]) -> Option<SessionLibrary> {
    let (encoding, value) = Encoding::detect(value);
    match encoding {
        Encoding::Json => find_in_json(name, value),
        Encoding::Pickle if is_pickled_dict(value) => find_python_library(name, value, encoding),
        Encoding::MessagePack => find_python_library(name, value, encoding),
        Encoding::PhpArray if is_laravel_session(name, value) => Some(SessionLibrary::Laravel),
        Encoding::PhpArray | Encoding::PhpSession if contains(value, "_sf2_meta") => {
            Some(SessionLibrary::Symfony)
        }
        Encoding::PhpSession => Some(SessionLibrary::Php),
        Encoding::Gob => find_in_gob(name, value),
        _ => (value.starts_with(LARAVEL_CIPHERTEXT_START) && ends_with_laravel_id(name))
            .then_some(SessionLibrary::Laravel),
    }
}

fn find_in_json(name: &[u8], value: &[u8]) -> Option<SessionLibrary> {
    let head = head(value);
    if !value.starts_with(b"{") {
        None
    } else if starts_with_express_cookie(head) {
        Some(SessionLibrary::Express)
    } else if ends_with_koa_expiry_fields(value) {
        Some(SessionLibrary::Koa)
    } else if is_better_auth_session(name, head) {
        Some(SessionLibrary::BetterAuth)
    } else if is_aiohttp_session(name, head) {
        Some(SessionLibrary::Aiohttp)
    } else if is_laravel_session(name, value) {
        Some(SessionLibrary::Laravel)
    } else if has_key(value, Encoding::Json, "__metadata__") && has_key(value, Encoding::Json, "last_access")
    {
        Some(SessionLibrary::Starsessions)
    } else {
        find_python_library(name, value, Encoding::Json)
    }
}

fn find_python_library(name: &[u8], value: &[u8], encoding: Encoding) -> Option<SessionLibrary> {
    // Flask stores the first in a permanent session, which is the default, and Flask-Login the second.
    if has_key(value, encoding, "_permanent") || has_key(value, encoding, "_fresh") {
        Some(if ends_with_uuid_or_hex(name) { SessionLibrary::FlaskWithUuid } else { SessionLibrary::Flask })
    } else {
        (ends_with_id(name, 32, is_lower_alphanumeric) && has_key(value, encoding, "_auth_user_backend"))
            .then_some(SessionLibrary::Django)
    }
}

fn find_in_gob(name: &[u8], value: &[u8]) -> Option<SessionLibrary> {
    let head = head(value);
    if ends_with_id(name, 43, is_base64url) && contains(head, "\x08Deadline") && contains(head, "\x06Values")
    {
        return Some(SessionLibrary::GoScs);
    }
    // Fiber adds neither a prefix nor a field.
    (is_uuid(name) || name.len() == 43 && ends_with_id(name, 43, is_base64url))
        .then_some(SessionLibrary::Fiber)
}

/// Returns whether `library` could have written `content`, which has no signature, to a key with its default name.
pub(super) fn may_write(library: SessionLibrary, name: &[u8], content: &KeyContent<'_>) -> bool {
    match content {
        KeyContent::String(value) => may_write_string(library, name, value),
        KeyContent::Hash(fields) => may_write_hash(library, name, fields),
        KeyContent::Set(_) | KeyContent::SortedSet(_) => false,
    }
}

fn may_write_hash(library: SessionLibrary, name: &[u8], fields: &HashFields<'_>) -> bool {
    match library {
        SessionLibrary::AspNetTicketStore => true,
        SessionLibrary::Magento => MAGENTO_FIELDS.iter().any(|field| fields.contains_key(*field)),
        // Spring's default namespace ends like this. Others, such as `user`, are also common for other data.
        SessionLibrary::Spring => contains(name, "session:sessions:"),
        _ => false,
    }
}

fn may_write_string(library: SessionLibrary, name: &[u8], stored: &[u8]) -> bool {
    let (encoding, value) = Encoding::detect(stored);
    let is_json_object = encoding == Encoding::Json && value.starts_with(b"{");
    // Only printable formats and those with a long header prove what wrote a value.
    let is_from_other_language = match encoding {
        Encoding::Java | Encoding::PhpArray | Encoding::PhpSession => true,
        Encoding::Gob => contains(head(value), "\x06string"),
        _ => value.starts_with(IGBINARY_HEADER),
    };
    match library {
        SessionLibrary::Spring => false,
        SessionLibrary::Express => !is_from_other_language && !is_pickled_dict(value),
        // `session:` is also common for other data, so the ID and the content must fit closely.
        SessionLibrary::Flask if is_from_other_language || ends_with_uuid_or_hex(name) => false,
        // Flask-Session writes compact JSON. With such an ID and a user, other JSON is an application's own session.
        SessionLibrary::Flask if is_json_object => {
            !contains(head(value), "\": ") || contains(value, "\"user")
        }
        SessionLibrary::Flask => is_opaque(value),
        // Cache entries have the same prefix.
        SessionLibrary::Laravel if is_json_object || encoding == Encoding::PhpArray => {
            contains(value, "\"_token\"")
        }
        SessionLibrary::Laravel => !value.starts_with(b"O:") && is_opaque(value),
        SessionLibrary::Magento => !is_json_object && (encoding == Encoding::PhpArray || is_opaque(value)),
        // Applications also name their own records after Rack's IDs. A session is a hash, and never another object.
        SessionLibrary::Rack if encoding == Encoding::Marshal => value.get(2) != Some(&b'o'),
        SessionLibrary::Rack => is_json_object || is_opaque(value),
        _ => true,
    }
}

/// Returns whether a value is binary, or text that is long enough to be encrypted.
fn is_opaque(value: &[u8]) -> bool {
    let start = value.get(..ENCRYPTED_TEXT_BYTES_MIN);
    str::from_utf8(value).is_err()
        || value.first().is_some_and(u8::is_ascii_control)
        || start.is_some_and(|start| start.iter().all(|byte| is_base64url(byte) || b"+/=.:".contains(byte)))
}

fn head(value: &[u8]) -> &[u8] {
    value.get(..HEAD_BYTES).unwrap_or(value)
}

fn contains(value: &[u8], text: &str) -> bool {
    memmem::find(value, text.as_bytes()).is_some()
}

/// Returns whether a JSON, pickled or MessagePack value has the whole string `key`, which must be under 32 bytes.
fn has_key(value: &[u8], encoding: Encoding, key: &str) -> bool {
    let len = key.len() as u8;
    memmem::find_iter(value, key.as_bytes()).any(|start| {
        let (before, rest) = value.split_at(start);
        match encoding {
            Encoding::Pickle => before.ends_with(&[0x8c, len]) || before.ends_with(&[b'X', len, 0, 0, 0]),
            Encoding::MessagePack => before.ends_with(&[0xa0 | len]),
            _ => before.ends_with(b"\"") && rest[key.len()..].starts_with(b"\":"),
        }
    })
}

/// Protocols 4 and 5 start with the length of a frame.
fn is_pickled_dict(value: &[u8]) -> bool {
    matches!(value, [0x80, 2 | 3, b'}', ..] | [0x80, 4 | 5, 0x95, _, _, _, _, _, _, _, _, b'}', ..])
}

/// Flask-Session 0.6 and later generate Base64 IDs. Its predecessors and imitations use UUIDs.
fn ends_with_uuid_or_hex(name: &[u8]) -> bool {
    split_off_suffix(name, UUID_LEN).is_some_and(|(_, id)| is_uuid(id))
        || ends_with_id(name, 32, is_lower_hex)
}

/// Laravel ages the flash data at each save, so every stored session has `_flash`.
fn is_laravel_session(name: &[u8], value: &[u8]) -> bool {
    ends_with_laravel_id(name) && (contains(value, "\"_flash\"") || contains(value, "\"login_web_"))
}

fn is_aiohttp_session(name: &[u8], head: &[u8]) -> bool {
    let Some(rest) = head.strip_prefix(br#"{"created": "#) else { return false };
    let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
    rest[digits..].starts_with(br#", "session": {"#) && ends_with_id(name, 32, is_lower_hex)
}

/// Returns whether `value` starts with a `cookie` object that contains `originalMaxAge`, as in express-session.
fn starts_with_express_cookie(value: &[u8]) -> bool {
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
fn is_better_auth_session(name: &[u8], value: &[u8]) -> bool {
    const TOKEN_MEMBER_PREFIX: &[u8] = br#""token":""#;
    const TOKEN_LEN: usize = 32;
    let Some(session) = value.strip_prefix(br#"{"session":{"#) else { return false };
    let Some((_, token)) = split_off_suffix(name, TOKEN_LEN) else { return false };
    session
        .windows(TOKEN_MEMBER_PREFIX.len() + TOKEN_LEN)
        .any(|window| window.strip_prefix(TOKEN_MEMBER_PREFIX) == Some(token))
}
