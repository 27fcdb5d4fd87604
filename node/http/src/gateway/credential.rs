//! Decodes a cookie's value to a session ID and a causal token.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use percent_encoding::percent_decode_str;
use sojourn_config::internal::CookieEncoding;
use sojourn_service::coordinator::CausalToken;
use sojourn_service::internal::django_session_id;
use sojourn_service::service::is_well_formed_session_id;

pub(super) struct Credential {
    pub(super) session_id: String,
    pub(super) causal_token: Option<Bytes>,
}

impl Credential {
    fn new(session_id: &str) -> Self {
        Self { session_id: session_id.to_owned(), causal_token: None }
    }
}

/// Returns what `value` can mean, most likely first. Only the plain format has several meanings (at most four),
/// because an adopted ID may itself contain dots and percent signs.
pub(super) fn decode(value: &[u8], format: CookieEncoding) -> Vec<Credential> {
    let Ok(value) = std::str::from_utf8(value) else { return Vec::new() };
    let unescaped = percent_decode_str(value).decode_utf8_lossy();
    let mut credentials = Vec::new();
    match format {
        CookieEncoding::Plain => {
            credentials.extend(decode_plain(&unescaped));
            if unescaped != value {
                credentials.extend(decode_plain(value));
            }
        }
        CookieEncoding::Express => {
            let signed = unescaped.strip_prefix("s:").and_then(|signed| signed.rsplit_once('.'));
            credentials.extend(signed.map(|(id, _)| Credential::new(id)));
        }
        // Django resolves backslash escapes, and would arrive at another ID.
        CookieEncoding::Django if value.contains('\\') => {}
        CookieEncoding::Django => credentials.push(Credential::new(&django_session_id(value))),
    }
    credentials.retain(|credential| is_well_formed_session_id(&credential.session_id));
    credentials
}

/// Returns `None` unless `text` is a causal token in base64url.
pub(super) fn decode_causal_token(text: &[u8]) -> Option<Bytes> {
    let token = URL_SAFE_NO_PAD.decode(std::str::from_utf8(text).ok()?.trim_end_matches('=')).ok()?;
    CausalToken::decode(&token).is_ok().then(|| token.into())
}

/// The order matters for latency, because an unknown ID costs a lookup in every region.
fn decode_plain(value: &str) -> Vec<Credential> {
    let whole = Credential::new(value);
    let Some((id, suffix)) = value.rsplit_once('.') else { return vec![whole] };
    let split = Credential { causal_token: decode_causal_token(suffix.as_bytes()), ..Credential::new(id) };
    if split.causal_token.is_some() { vec![split, whole] } else { vec![whole, split] }
}

#[cfg(test)]
mod tests {
    use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
    use proptest::prelude::*;
    use sojourn_config::internal::CookieEncoding::{Django, Express, Plain};

    use super::*;

    proptest! {
        #[test]
        fn fuzz_every_id_is_found_escaped_or_not(id in "[!-}]{22,40}", random: Vec<u8>) {
            let escaped = utf8_percent_encode(&id, NON_ALPHANUMERIC).to_string();
            let signed = format!("s%3A{escaped}.signature");
            for (value, format) in [(&id, Plain), (&escaped, Plain), (&signed, Express)] {
                prop_assert!(decode(value.as_bytes(), format).iter().any(|it| it.session_id == id));
            }
            for format in [Plain, Express, Django] {
                prop_assert!(decode(&random, format).len() <= 4);
            }
        }
    }
}
