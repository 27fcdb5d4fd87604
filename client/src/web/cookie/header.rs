//! Parses the `Cookie` header and builds the `Set-Cookie` header.

use cookie::Cookie;
use cookie::time::Duration;
use http::header::{COOKIE, HeaderMap, HeaderValue};

use super::crypto::{decode_cookie_value, encode_cookie_value};
use super::{CookieConfig, CookiePayload, SameSite};

/// The maximum accepted length of a cookie value, in bytes. The session middleware never sets a longer one.
const COOKIE_VALUE_BYTES_MAX: usize = 4_096;
/// The maximum number of session cookies to decode per request. A request can have several, because other
/// paths and domains can set cookies with the same name.
const DECODED_COOKIES_PER_REQUEST_MAX: usize = 16;
/// The maximum number of session cookies per request whose sessions are looked up. The limit is low because
/// each lookup may send a read to a node.
const COOKIE_LOOKUPS_PER_REQUEST_MAX: usize = 4;

/// A well-formed session cookie from a request.
#[derive(Clone)]
pub(in crate::web) struct RequestCookie {
    pub(in crate::web) payload: CookiePayload,
    /// True if the cookie was signed or encrypted with a key other than the newest, so it should be reissued.
    pub(in crate::web) uses_old_secret_key: bool,
}

/// Returns the request's session cookies that are valid under `config`, in header order and without duplicate
/// IDs.
pub(in crate::web) fn read_session_cookies(config: &CookieConfig, headers: &HeaderMap) -> Vec<RequestCookie> {
    // Decode lossily, so that invalid UTF-8 in another cookie does not hide the session cookie.
    let lines = headers.get_all(COOKIE).into_iter();
    let lines = lines.map(|line| String::from_utf8_lossy(line.as_bytes()).into_owned());
    let cookies = lines.flat_map(Cookie::split_parse::<String>).filter_map(Result::ok);
    let named = cookies.filter(|cookie| cookie.name() == config.name).take(DECODED_COOKIES_PER_REQUEST_MAX);
    let mut candidates: Vec<RequestCookie> = Vec::new();
    for candidate in named.filter_map(|cookie| parse_cookie_value(config, cookie.value())) {
        let is_new =
            candidates.iter().all(|earlier| earlier.payload.session_id != candidate.payload.session_id);
        if is_new && candidates.len() < COOKIE_LOOKUPS_PER_REQUEST_MAX {
            candidates.push(candidate);
        }
    }
    candidates
}

pub(super) fn parse_cookie_value(config: &CookieConfig, value: &str) -> Option<RequestCookie> {
    if value.len() > COOKIE_VALUE_BYTES_MAX {
        return None;
    }
    let decoded = decode_cookie_value(&config.mode, &config.name, value)?;
    let payload = CookiePayload::parse(&decoded.plaintext, config.token_bytes_max)?;
    Some(RequestCookie { payload, uses_old_secret_key: decoded.uses_old_secret_key })
}

/// Builds the `Set-Cookie` header value for a session. Never returns `None` for a validated configuration.
pub(in crate::web) fn build_set_cookie_header(
    config: &CookieConfig,
    payload: &CookiePayload,
) -> Option<HeaderValue> {
    let value = encode_cookie_value(&config.mode, &config.name, payload.encode(config.token_bytes_max))?;
    let mut cookie = build_cookie(config, value);
    if let Some(max_age_s) = config.max_age_s {
        cookie.set_max_age(Duration::seconds(max_age_s.into()));
    }
    to_sensitive_header(&cookie)
}

/// Builds the `Set-Cookie` header value that makes the browser delete the cookie.
pub(in crate::web) fn build_cookie_removal_header(config: &CookieConfig) -> Option<HeaderValue> {
    let mut cookie = build_cookie(config, String::new());
    cookie.make_removal();
    to_sensitive_header(&cookie)
}

fn build_cookie(config: &CookieConfig, value: String) -> Cookie<'static> {
    let cookie = Cookie::build((config.name.clone(), value))
        .path(config.path.clone())
        .secure(config.secure)
        .http_only(config.http_only)
        .same_site(match config.same_site {
            SameSite::Strict => cookie::SameSite::Strict,
            SameSite::Lax => cookie::SameSite::Lax,
            SameSite::None => cookie::SameSite::None,
        });
    match &config.domain {
        Some(domain) => cookie.domain(domain.clone()).build(),
        None => cookie.build(),
    }
}

/// Converts a cookie to a header value that is marked as sensitive, so that `Debug` output does not show it.
fn to_sensitive_header(cookie: &Cookie<'_>) -> Option<HeaderValue> {
    let mut value = HeaderValue::from_str(&cookie.to_string()).ok()?;
    value.set_sensitive(true);
    Some(value)
}
