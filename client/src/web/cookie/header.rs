//! Parses the `Cookie` header and builds the `Set-Cookie` header.

use cookie::Cookie;
use cookie::time::Duration;
use http::header::{COOKIE, HeaderMap, HeaderValue};

use super::seal::{open, seal};
use super::{Content, CookieConfig, SameSite};

/// The maximum accepted length of a cookie value, in bytes. This layer never sets a longer one.
const VALUE_BYTES_MAX: usize = 4_096;
/// The maximum number of session cookies to decode per request. Other paths and domains can add cookies with
/// the same name.
const COOKIES_MAX: usize = 16;
/// The maximum number of session cookies to look up per request. Each lookup may cost a read.
const CANDIDATES_MAX: usize = 4;

/// A well-formed session cookie from a request.
#[derive(Clone)]
pub(in crate::web) struct Shown {
    pub(in crate::web) content: Content,
    /// True if the cookie was signed or encrypted with an older key.
    pub(in crate::web) outdated: bool,
}

/// Returns the request's session cookies that are valid under `config`, in header order and without duplicate
/// IDs.
pub(in crate::web) fn read(config: &CookieConfig, headers: &HeaderMap) -> Vec<Shown> {
    // Decode lossily, so that invalid UTF-8 in another cookie does not hide the session cookie.
    let lines = headers.get_all(COOKIE).into_iter();
    let lines = lines.map(|line| String::from_utf8_lossy(line.as_bytes()).into_owned());
    let cookies = lines.flat_map(Cookie::split_parse::<String>).filter_map(Result::ok);
    let named = cookies.filter(|cookie| cookie.name() == config.name).take(COOKIES_MAX);
    let mut shown: Vec<Shown> = Vec::new();
    for candidate in named.filter_map(|cookie| parse(config, cookie.value())) {
        let is_new = shown.iter().all(|before| before.content.id != candidate.content.id);
        if is_new && shown.len() < CANDIDATES_MAX {
            shown.push(candidate);
        }
    }
    shown
}

pub(super) fn parse(config: &CookieConfig, value: &str) -> Option<Shown> {
    if value.len() > VALUE_BYTES_MAX {
        return None;
    }
    let opened = open(&config.mode, &config.name, value)?;
    let content = Content::parse(&opened.text, config.token_bytes_max)?;
    Some(Shown { content, outdated: opened.outdated })
}

/// Builds the `Set-Cookie` header value for a session. Never returns `None` for a validated configuration.
pub(in crate::web) fn set(config: &CookieConfig, content: &Content) -> Option<HeaderValue> {
    let sealed = seal(&config.mode, &config.name, content.encode(config.token_bytes_max))?;
    let mut cookie = base(config, sealed);
    if let Some(max_age_s) = config.max_age_s {
        cookie.set_max_age(Duration::seconds(max_age_s.into()));
    }
    header(&cookie)
}

/// Builds the `Set-Cookie` header value that makes the browser delete the cookie.
pub(in crate::web) fn removal(config: &CookieConfig) -> Option<HeaderValue> {
    let mut cookie = base(config, String::new());
    cookie.make_removal();
    header(&cookie)
}

fn base(config: &CookieConfig, value: String) -> Cookie<'static> {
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
fn header(cookie: &Cookie<'_>) -> Option<HeaderValue> {
    let mut value = HeaderValue::from_str(&cookie.to_string()).ok()?;
    value.set_sensitive(true);
    Some(value)
}
