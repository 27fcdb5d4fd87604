//! The ID keys, which hash session IDs and derive the signing keys of access tokens. They can be rotated
//! without ending sessions.

use super::{ClusterKey, KeyFingerprint};

/// The keys that hash session IDs and derive token signing keys.
///
/// The current key is used for new sessions and tokens. Additional keys are accepted for existing ones during
/// a key rotation.
#[derive(Debug)]
pub struct IdKeys {
    current_key: ClusterKey,
    additional_keys: Vec<ClusterKey>,
    cluster_key_fingerprint: KeyFingerprint,
}

impl IdKeys {
    /// Creates the key set and drops duplicate keys. `cluster_key_fingerprint` identifies the cluster key,
    /// which may be among the given keys.
    #[must_use]
    pub fn new(
        current_key: ClusterKey,
        others: Vec<ClusterKey>,
        cluster_key_fingerprint: KeyFingerprint,
    ) -> Self {
        let mut keys = Self { current_key, additional_keys: Vec::new(), cluster_key_fingerprint };
        for other in others {
            if keys.iter_keys().all(|key| key.fingerprint() != other.fingerprint()) {
                keys.additional_keys.push(other);
            }
        }
        keys
    }

    fn iter_keys(&self) -> impl Iterator<Item = &ClusterKey> {
        std::iter::once(&self.current_key).chain(&self.additional_keys)
    }

    /// Returns the secrets for [`sojourn_model::session::Key::derive`]: the current key's secret, for new sessions,
    /// and the secrets of the additional keys.
    #[must_use]
    pub fn session_secrets(&self) -> ([u8; 32], Vec<[u8; 32]>) {
        (
            self.current_key.session_secret(),
            self.additional_keys.iter().map(ClusterKey::session_secret).collect(),
        )
    }

    /// Returns the name and the token signing secret of each key. The current key, which signs new tokens,
    /// comes first.
    ///
    /// A key's name is its fingerprint, except that the cluster key has the empty name.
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
