//! The ID keys, which hash session IDs and derive the signing keys of access tokens. They can be rotated
//! without ending sessions.

use super::{ClusterKey, KeyFingerprint};

/// The current ID key, used for new sessions and tokens, and the additional keys that are accepted for
/// existing ones.
#[derive(Debug)]
pub struct IdKeys {
    current: ClusterKey,
    additional_keys: Vec<ClusterKey>,
    cluster_key_fingerprint: KeyFingerprint,
}

impl IdKeys {
    /// Creates the key set and drops duplicate keys. `cluster` is the fingerprint of the cluster key, which
    /// may be one of the ID keys.
    #[must_use]
    pub fn new(
        current: ClusterKey,
        others: Vec<ClusterKey>,
        cluster_key_fingerprint: KeyFingerprint,
    ) -> Self {
        let mut keys = Self { current, additional_keys: Vec::new(), cluster_key_fingerprint };
        for other in others {
            if keys.iter_keys().all(|key| key.fingerprint() != other.fingerprint()) {
                keys.additional_keys.push(other);
            }
        }
        keys
    }

    fn iter_keys(&self) -> impl Iterator<Item = &ClusterKey> {
        std::iter::once(&self.current).chain(&self.additional_keys)
    }

    /// Returns the secrets for [`sojourn_model::session::Key::derive`]: the current key's secret, for new sessions,
    /// and the secrets of the additional keys.
    #[must_use]
    pub fn session_secrets(&self) -> ([u8; 32], Vec<[u8; 32]>) {
        (self.current.session_secret(), self.additional_keys.iter().map(ClusterKey::session_secret).collect())
    }

    /// Returns the name and the token signing secret of each key, starting with the current key, which signs
    /// new tokens. The name is the key's fingerprint, or empty for the cluster key.
    #[must_use]
    pub fn token_secrets(&self) -> Vec<(String, [u8; 32])> {
        let name_and_secret = |key: &ClusterKey| {
            let is_cluster_key = key.fingerprint() == self.cluster_key_fingerprint;
            (if is_cluster_key { String::new() } else { key.fingerprint().to_string() }, key.token_secret())
        };
        self.iter_keys().map(name_and_secret).collect()
    }

    /// Returns the fingerprints of all keys, starting with the current key.
    #[must_use]
    pub fn fingerprints(&self) -> Vec<String> {
        self.iter_keys().map(|key| key.fingerprint().to_string()).collect()
    }
}
