//! Signs, encrypts and verifies cookie values, using the `cookie` crate.

use cookie::{Cookie, CookieJar, Key};

use super::CookieMode;
use super::keys::CookieKeys;

/// A cookie value that has been verified or decrypted.
pub(super) struct Opened {
    pub(super) text: String,
    /// True if the value was signed or encrypted with an older key, so the cookie should be reissued.
    pub(super) outdated: bool,
}

/// Verifies or decrypts a cookie value according to `mode`. Returns `None` if no configured key accepts it.
pub(super) fn open(mode: &CookieMode, name: &str, sealed: &str) -> Option<Opened> {
    match mode {
        CookieMode::Plain => Some(Opened { text: sealed.to_owned(), outdated: false }),
        CookieMode::Signed(keys) => {
            open_with(keys, name, sealed, |jar, key, cookie| jar.signed(key).verify(cookie))
        }
        CookieMode::Encrypted(keys) => {
            open_with(keys, name, sealed, |jar, key, cookie| jar.private(key).decrypt(cookie))
        }
    }
}

fn open_with(
    keys: &CookieKeys,
    name: &str,
    sealed: &str,
    open: impl Fn(&CookieJar, &Key, Cookie<'static>) -> Option<Cookie<'static>>,
) -> Option<Opened> {
    let jar = CookieJar::new();
    keys.all().enumerate().find_map(|(age, key)| {
        let opened = open(&jar, key, Cookie::new(name.to_owned(), sealed.to_owned()))?;
        Some(Opened { text: opened.value().to_owned(), outdated: age > 0 })
    })
}

/// Signs or encrypts a cookie value with the newest key, according to `mode`. Returns `None` only if there is
/// no key, which [`CookieKeys::new`] rules out.
pub(super) fn seal(mode: &CookieMode, name: &str, text: String) -> Option<String> {
    let mut jar = CookieJar::new();
    let cookie = Cookie::new(name.to_owned(), text);
    match mode {
        CookieMode::Plain => jar.add(cookie),
        CookieMode::Signed(keys) => jar.signed_mut(keys.first()?).add(cookie),
        CookieMode::Encrypted(keys) => jar.private_mut(keys.first()?).add(cookie),
    }
    jar.get(name).map(|cookie| cookie.value().to_owned())
}
