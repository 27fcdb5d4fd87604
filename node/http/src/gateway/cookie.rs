//! Finds the session ID and the causal token in a browser's cookies.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::HeaderMap;
use http::header::COOKIE;
use percent_encoding::percent_decode_str;
use sojourn_config::CookieFormat;

/// Appended to the session cookie's name, this gives the name of the cookie with the causal token.
const CAUSAL_COOKIE_SUFFIX: &str = "-causal";

pub(super) struct SessionCookie {
    pub(super) session_id: String,
    /// Empty if the browser sent none, or one that is not base64url.
    pub(super) causal_token: Bytes,
}

impl SessionCookie {
    /// Returns `None` if the cookie `name` is missing, ambiguous or not in `format`.
    pub(super) fn find(headers: &HeaderMap, name: &str, format: CookieFormat) -> Option<Self> {
        let value = unique_cookie(headers, name)?;
        let (session_id, embedded_token) = match format {
            CookieFormat::Plain => {
                let (id, token) = value.split_once('.').unwrap_or((value, ""));
                (id.to_owned(), token)
            }
            CookieFormat::Express => {
                let signed = percent_decode_str(value).decode_utf8().ok()?;
                (signed.strip_prefix("s:")?.rsplit_once('.')?.0.to_owned(), "")
            }
        };
        let token =
            unique_cookie(headers, &format!("{name}{CAUSAL_COOKIE_SUFFIX}")).unwrap_or(embedded_token);
        let causal_token = URL_SAFE_NO_PAD.decode(token.trim_end_matches('=')).unwrap_or_default().into();
        Some(Self { session_id, causal_token })
    }
}

/// Returns the value of the cookie `name`, unless there are several different ones. The gateway and the
/// application could then each choose another, and act for different users in one request.
fn unique_cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    // Split bytes instead of text, because other cookies may contain anything. HTTP/2 sends several headers.
    let pairs =
        headers.get_all(COOKIE).into_iter().flat_map(|header| header.as_bytes().split(|it| *it == b';'));
    let mut values = pairs.filter_map(|pair| {
        let value =
            pair.trim_ascii().strip_prefix(name.as_bytes())?.trim_ascii().strip_prefix(b"=")?.trim_ascii();
        Some(value.strip_prefix(b"\"").and_then(|rest| rest.strip_suffix(b"\"")).unwrap_or(value))
    });
    let first = values.next()?;
    values.all(|other| other == first).then(|| std::str::from_utf8(first).ok())?
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;
    use proptest::prelude::*;

    use super::*;

    fn find(headers: &[&[u8]], format: CookieFormat) -> Option<(String, Bytes)> {
        let values = headers.iter().filter_map(|header| HeaderValue::from_bytes(header).ok());
        let headers = values.map(|value| (COOKIE, value)).collect();
        SessionCookie::find(&headers, "sid", format).map(|cookie| (cookie.session_id, cookie.causal_token))
    }

    fn found(id: &str, token: &'static str) -> Option<(String, Bytes)> {
        Some((id.to_owned(), token.into()))
    }

    #[test]
    fn reads_each_format_among_other_cookies() {
        assert_eq!(find(&[b"a=\xff; sid2=x;sid=\"id~2\"", b"b"], CookieFormat::Plain), found("id~2", ""));
        assert_eq!(find(&[b"sid=id.aGk"], CookieFormat::Plain), found("id", "hi"));
        assert_eq!(
            find(&[b"sid=s%3Ai.d.sig%2F", b"sid-causal=aGk"], CookieFormat::Express),
            found("i.d", "hi")
        );
        assert_eq!(find(&[b"sid=id; sid-causal=?"], CookieFormat::Plain), found("id", ""));
        assert_eq!(find(&[b"sid=id"], CookieFormat::Express), None);
    }

    #[test]
    fn rejects_two_different_session_cookies() {
        assert_eq!(find(&[b"sid=a; sid=a"], CookieFormat::Plain), found("a", ""));
        assert_eq!(find(&[b"sid=a", b"sid =b"], CookieFormat::Plain), None);
    }

    proptest! {
        #[test]
        fn fuzz_other_cookies_do_not_change_the_session(other in "[^;\\pC]*", value: Vec<u8>) {
            let header = format!("x={other}; sid=id");
            prop_assert_eq!(find(&[header.as_bytes()], CookieFormat::Plain), found("id", ""));
            let _ = find(&[&[b"sid=s:", &value[..]].concat()], CookieFormat::Express);
        }
    }
}
