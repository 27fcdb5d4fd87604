//! The configured ID keys. They hash session IDs until the cluster has recorded its index keys, and are the source of the
//! signing keys of access tokens until those are first rotated.

use super::index_keys::IndexKeyCipher;
use super::{ClusterKey, KeyFingerprint};

/// The secret keys that are used to hash session IDs and to derive the signing keys of access tokens.
///
/// New sessions and tokens use the current key. During a key rotation, sessions and tokens that use one of
/// the additional keys are accepted too.
#[derive(Debug)]
pub struct SessionIdKeys {
    current_key: ClusterKey,
    other_accepted_keys: Vec<ClusterKey>,
    cluster_key_fingerprint: KeyFingerprint,
}

impl SessionIdKeys {
    /// Creates the set of keys that hash session IDs. New sessions use `current_key`, and sessions that use
    /// one of the `others` are still accepted. Duplicate keys are ignored.
    ///
    /// `cluster_key_fingerprint` identifies the cluster's shared secret, which may be one of these keys.
    #[must_use]
    pub fn new(
        current_key: ClusterKey,
        others: Vec<ClusterKey>,
        cluster_key_fingerprint: KeyFingerprint,
    ) -> Self {
        let mut keys = Self { current_key, other_accepted_keys: Vec::new(), cluster_key_fingerprint };
        for other in others {
            if keys.iter_keys().all(|key| key.fingerprint() != other.fingerprint()) {
                keys.other_accepted_keys.push(other);
            }
        }
        keys
    }

    fn iter_keys(&self) -> impl Iterator<Item = &ClusterKey> {
        std::iter::once(&self.current_key).chain(&self.other_accepted_keys)
    }

    /// Returns the secrets with which [`sojourn_model::session::Key::derive`] hashes session IDs, as
    /// `(current, others)`. New sessions use the current secret. The others are also accepted, which allows
    /// key rotation.
    #[must_use]
    pub fn session_id_hash_secrets(&self) -> ([u8; 32], Vec<[u8; 32]>) {
        (
            self.current_key.session_id_hash_secret(),
            self.other_accepted_keys.iter().map(ClusterKey::session_id_hash_secret).collect(),
        )
    }

    /// Returns the secrets from which access token signing keys are derived, as `(name, secret)` pairs. There
    /// is one pair for each session ID hashing key. The first pair is used to sign new tokens.
    ///
    /// The name is the hashing key's fingerprint. It is empty if the cluster's shared secret serves as that
    /// key.
    #[must_use]
    pub fn access_token_signing_secrets(&self) -> Vec<(String, [u8; 32])> {
        let name_and_secret = |key: &ClusterKey| {
            let is_cluster_key = key.fingerprint() == self.cluster_key_fingerprint;
            (
                if is_cluster_key { String::new() } else { key.fingerprint().to_string() },
                key.access_token_signing_secret(),
            )
        };
        self.iter_keys().map(name_and_secret).collect()
    }

    /// Unstable. Returns the index key of each ID key, starting with the current one.
    #[doc(hidden)]
    #[must_use]
    pub fn wrap_index_keys(&self, cipher: &IndexKeyCipher) -> Vec<String> {
        self.iter_keys().filter_map(|key| cipher.wrap(key)).collect()
    }

    /// Returns the fingerprints of all keys, starting with the current key.
    #[must_use]
    pub fn fingerprints(&self) -> Vec<String> {
        self.iter_keys().map(|key| key.fingerprint().to_string()).collect()
    }
}
