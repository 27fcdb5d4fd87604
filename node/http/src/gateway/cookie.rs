//! Selects the session cookie that the application behind the gateway will use. If the two disagreed, they would
//! act for different users in one request.

use http::HeaderMap;
use http::header::COOKIE;
use sojourn_config::internal::CookieEncoding;

/// Appended to the session cookie's name, this gives the name of the cookie with the causal token.
const CAUSAL_COOKIE_SUFFIX: &str = "-causal";
/// The maximum number of other cookies with the session cookie's name. Each costs a read.
const SHADOWED_COOKIES_MAX: usize = 3;

pub(super) struct SessionCookies<'a> {
    pub(super) selected: &'a [u8],
    /// The other values with the same name, which were set for other domains or paths.
    pub(super) shadowed: Vec<&'a [u8]>,
    pub(super) causal_token: Option<&'a [u8]>,
}

impl<'a> SessionCookies<'a> {
    /// Returns `None` if the cookie `name` is missing, or the application's choice is uncertain.
    pub(super) fn find(headers: &'a HeaderMap, name: &str, format: CookieEncoding) -> Option<Self> {
        let (selected, shadowed) = select(headers, name, format)?;
        let causal = select(headers, &format!("{name}{CAUSAL_COOKIE_SUFFIX}"), format);
        Some(Self { selected, shadowed, causal_token: causal.map(|(token, _)| token) })
    }
}

/// Returns the value that the application uses, and the different ones that it ignores.
fn select<'a>(
    headers: &'a HeaderMap,
    name: &str,
    format: CookieEncoding,
) -> Option<(&'a [u8], Vec<&'a [u8]>)> {
    let candidates = || pairs(headers).filter(|(found, _)| without_padding(found) == name.as_bytes());
    let ((selected_name, selected), shadowed_max) = match format {
        CookieEncoding::Express => (candidates().next()?, SHADOWED_COOKIES_MAX),
        CookieEncoding::Django => (candidates().next_back()?, SHADOWED_COOKIES_MAX),
        // The application's parser is unknown.
        CookieEncoding::Plain => (candidates().next()?, 0),
    };
    let others = candidates().map(|(_, value)| value).filter(|value| *value != selected);
    let shadowed: Vec<_> = others.take(shadowed_max + 1).collect();
    // A padded name also evades the browser's rules for the `__Host-` prefix, so it never admits a request.
    (selected_name == name.as_bytes() && shadowed.len() <= shadowed_max).then_some((selected, shadowed))
}

/// Splits bytes instead of text, because other cookies may contain anything. HTTP/2 sends several headers.
fn pairs(headers: &HeaderMap) -> impl DoubleEndedIterator<Item = (&[u8], &[u8])> {
    let pairs =
        headers.get_all(COOKIE).into_iter().flat_map(|header| header.as_bytes().split(|it| *it == b';'));
    pairs.filter_map(|pair| {
        let mut parts = pair.splitn(2, |it| *it == b'=').map(<[u8]>::trim_ascii);
        let name = parts.next()?;
        let value = parts.next()?;
        Some((name, value.strip_prefix(b"\"").and_then(|rest| rest.strip_suffix(b"\"")).unwrap_or(value)))
    })
}

/// Trims everything that a parser could take for white space. Django strips all Unicode spaces, after decoding
/// the header as UTF-8 under WSGI and as Latin-1 under ASGI.
fn without_padding(name: &[u8]) -> &[u8] {
    let start = name.iter().position(u8::is_ascii_graphic).unwrap_or(0);
    let end = name.iter().rposition(u8::is_ascii_graphic).map_or(0, |last| last + 1);
    &name[start..end]
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;
    use proptest::prelude::*;
    use sojourn_config::internal::CookieEncoding::{Django, Express, Plain};

    use super::*;

    fn find(headers: &[&[u8]], format: CookieEncoding) -> Option<String> {
        let values = headers.iter().filter_map(|header| HeaderValue::from_bytes(header).ok());
        let headers = values.map(|value| (COOKIE, value)).collect();
        SessionCookies::find(&headers, "sid", format)
            .map(|it| String::from_utf8_lossy(it.selected).into_owned())
    }

    #[test]
    fn selects_across_several_headers() {
        let found =
            [Express, Django, Plain].map(|format| find(&[b"x=\xff; sid=a", b"sid =\"b\"; sid2=c"], format));
        assert_eq!(found, [Some("a".to_owned()), Some("b".to_owned()), None]);
        assert_eq!(find(&[b"sid=a", b"sid=a"], Plain).as_deref(), Some("a"));
    }

    proptest! {
        #[test]
        fn fuzz_other_cookies_do_not_change_the_session(other in "[^;\\pC]*", random in prop::collection::vec(0x20..=0xff_u8, 0..20)) {
            let header = format!("x={other}; sid=id");
            prop_assert_eq!(find(&[header.as_bytes()], Plain), Some("id".to_owned()));
            let _ = find(&[&[&random[..], b"=a"].concat()], Django);
        }
    }
}
