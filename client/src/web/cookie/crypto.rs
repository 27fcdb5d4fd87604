//! Signs, encrypts and verifies cookie values, using the `cookie` crate.

use cookie::{Cookie, CookieJar, Key};

use super::CookieMode;
use super::keys::CookieKeys;

/// A cookie value that has been verified or decrypted.
pub(super) struct DecodedCookieValue {
    pub(super) plaintext: String,
    /// True if the value was signed or encrypted with an older key, so the cookie should be reissued.
    pub(super) uses_old_secret_key: bool,
}

/// Verifies or decrypts a cookie value according to `mode`. Returns `None` if no configured key accepts it.
pub(super) fn decode_cookie_value(mode: &CookieMode, name: &str, value: &str) -> Option<DecodedCookieValue> {
    match mode {
        CookieMode::Plain => {
            Some(DecodedCookieValue { plaintext: value.to_owned(), uses_old_secret_key: false })
        }
        CookieMode::Signed(keys) => {
            decode_with_any_key(keys, name, value, |jar, key, cookie| jar.signed(key).verify(cookie))
        }
        CookieMode::Encrypted(keys) => {
            decode_with_any_key(keys, name, value, |jar, key, cookie| jar.private(key).decrypt(cookie))
        }
    }
}

fn decode_with_any_key(
    keys: &CookieKeys,
    name: &str,
    encoded: &str,
    decode: impl Fn(&CookieJar, &Key, Cookie<'static>) -> Option<Cookie<'static>>,
) -> Option<DecodedCookieValue> {
    let jar = CookieJar::new();
    keys.keys_newest_first().enumerate().find_map(|(key_index, key)| {
        let decoded = decode(&jar, key, Cookie::new(name.to_owned(), encoded.to_owned()))?;
        Some(DecodedCookieValue { plaintext: decoded.value().to_owned(), uses_old_secret_key: key_index > 0 })
    })
}

/// Signs or encrypts a cookie value with the newest key, according to `mode`. Returns `None` only if there is
/// no key, which [`CookieKeys::new`] rules out.
pub(super) fn encode_cookie_value(mode: &CookieMode, name: &str, text: String) -> Option<String> {
    let mut jar = CookieJar::new();
    let cookie = Cookie::new(name.to_owned(), text);
    match mode {
        CookieMode::Plain => jar.add(cookie),
        CookieMode::Signed(keys) => jar.signed_mut(keys.newest_key()?).add(cookie),
        CookieMode::Encrypted(keys) => jar.private_mut(keys.newest_key()?).add(cookie),
    }
    jar.get(name).map(|cookie| cookie.value().to_owned())
}
