//! The keys that sign or encrypt cookies.

use std::fmt;
use std::sync::Arc;

use cookie::Key;

use crate::config::{ConfigError, ensure_field_valid};

const KEY_BYTES_MIN: usize = 64;
const COOKIE_KEYS_MAX: usize = 8;

/// The keys for a signed or encrypted cookie, newest first. Clones share the keys, and the `Debug` output
/// shows only their number.
///
/// The first key signs or encrypts new cookies, and all keys are accepted for reading. To rotate, put the new
/// key first and keep the old one for as long as its cookies should remain valid. A cookie that uses an older
/// key is reissued with the first key. Use the same keys in every region, and do not use them for anything
/// else.
///
/// **Rotate an encryption key at least every 30 days.** Each encrypted cookie uses a random 96-bit nonce, so
/// one key must not encrypt more than 2<sup>32</sup> cookies (AES-GCM, NIST SP 800-38D, section 8.3). Beyond
/// that, a nonce might repeat, which would expose both cookies and allow forgery. The time to reach the limit
/// depends on your traffic:
///
/// | Cookies per second, across all servers and regions | Days |
/// |---|---|
/// | 100 | 497 |
/// | 1,000 | 49 |
/// | 1,600 | 31 |
/// | 10,000 | 4.9 |
///
/// Every response that sets the cookie counts: new sessions, logins and requests that change the session.
/// With [`CookieConfig::max_age_s`](super::CookieConfig::max_age_s), requests that touch the session count
/// too. Signing keys have no such limit.
#[derive(Clone)]
pub struct CookieKeys(Arc<[Key]>);

impl CookieKeys {
    /// Creates a key set from 1 to 8 keys. Each must have at least 64 bytes from a cryptographically secure
    /// random source. Only the first 64 bytes are used.
    ///
    /// # Errors
    /// Fails if there are no keys or too many, or if a key is too short.
    pub fn new<K: AsRef<[u8]>>(keys: impl IntoIterator<Item = K>) -> Result<Self, ConfigError> {
        let keys: Option<Vec<Key>> = keys.into_iter().map(|key| parse_key(key.as_ref())).collect();
        let keys = keys.unwrap_or_default();
        let problem = format!("must be 1 to {COOKIE_KEYS_MAX} keys of at least {KEY_BYTES_MIN} bytes each");
        ensure_field_valid("cookie.keys", (1..=COOKIE_KEYS_MAX).contains(&keys.len()), &problem)?;
        Ok(Self(keys.into()))
    }

    /// Returns the newest key, which signs or encrypts new cookies.
    pub(super) fn newest_key(&self) -> Option<&Key> {
        self.0.first()
    }

    /// Returns all keys, newest first.
    pub(super) fn keys_newest_first(&self) -> impl Iterator<Item = &Key> {
        self.0.iter()
    }
}

fn parse_key(key: &[u8]) -> Option<Key> {
    Key::try_from(key.get(..KEY_BYTES_MIN)?).ok()
}

impl fmt::Debug for CookieKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CookieKeys({})", self.0.len())
    }
}
