//! PURE. Recognizes the session keys of known libraries by their whole shape: a prefix, then one random ID.

use crate::config::AfterDelete;

/// Shorter IDs are no session IDs of any known library.
const ID_BYTES_MIN: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Library {
    Express,
    Django,
    Spring,
    /// Any other that generates a new ID after a logout.
    NewIds,
    /// Reuses the ID in the cookie, and holds one connection for a request.
    ReusedIds,
}

impl Library {
    /// `value` is the key's string value, if it is at hand.
    pub(super) fn of(name: &[u8], value: Option<&[u8]>) -> Option<Self> {
        let is_id =
            |id: &[u8]| id.len() >= ID_BYTES_MIN && id.iter().all(is_url_safe) && !id.ends_with(b"_LOCK");
        let after = |prefix: &str| name.strip_prefix(prefix.as_bytes()).is_some_and(is_id);
        let ends_in = |before: &str, bytes: usize, is_valid: fn(&u8) -> bool| {
            let split = name.len().checked_sub(bytes).map(|at| name.split_at(at));
            split.is_some_and(|(prefix, id)| prefix.ends_with(before.as_bytes()) && id.iter().all(is_valid))
        };
        let is_uuid_part = |byte: &u8| byte.is_ascii_hexdigit() || *byte == b'-';
        let has_signature = |value: &[u8]| {
            value.starts_with(br#"{"cookie":{"#)
                && contains(&value[..value.len().min(256)], b"\"originalMaxAge\":")
        };
        if after("sess:") || value.is_some_and(has_signature) && ends_in("", ID_BYTES_MIN, is_url_safe) {
            Some(Self::Express)
        } else if after("PHPREDIS_SESSION:") || after("sf_s") || is_laravel(name) {
            Some(Self::ReusedIds)
        } else if ["django.contrib.sessions.cache", "django.contrib.sessions.cached_db"]
            .iter()
            .any(|before| ends_in(before, 32, u8::is_ascii_alphanumeric))
        {
            Some(Self::Django)
        } else if ends_in(":sessions:", 36, is_uuid_part) {
            Some(Self::Spring)
        } else if after("session:")
            || after("scs:session:")
            || ends_in("2::", 64, u8::is_ascii_hexdigit)
            || ends_in("AuthSessionStore-", 36, is_uuid_part)
        {
            // Flask-Session, scs, Rack, and the login tickets of ASP.NET Core.
            Some(Self::NewIds)
        } else {
            None
        }
    }

    pub(super) fn logout_rule(self) -> AfterDelete {
        if self == Self::ReusedIds { AfterDelete::IfSeenAbsent } else { AfterDelete::Never }
    }
}

pub(super) fn is_url_safe(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_')
}

fn contains(text: &[u8], part: &[u8]) -> bool {
    text.windows(part.len()).any(|window| window == part)
}

/// `shop_database_`, an optional cache prefix, and 40 letters and digits. Cached data may end in a hash of 40 digits.
fn is_laravel(name: &[u8]) -> bool {
    name.split_last_chunk::<40>().is_some_and(|(prefix, id)| {
        let word = prefix.trim_ascii_end().split(|byte| b":_-".contains(byte)).rfind(|word| !word.is_empty());
        matches!(word, Some(b"cache" | b"database"))
            && contains(prefix, b"database")
            && id.iter().all(u8::is_ascii_alphanumeric)
            && !id.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
    })
}
