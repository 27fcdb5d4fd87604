//! The keys that session ids are hashed with and access tokens are signed with. They can be replaced while sessions live.

use super::{ClusterKey, KeyFingerprint};

/// One key for new sessions and tokens, and others by which older ones are known.
#[derive(Debug)]
pub struct IdKeys {
    current: ClusterKey,
    others: Vec<ClusterKey>,
    cluster: KeyFingerprint,
}

impl IdKeys {
    /// `cluster` tells which of them is the cluster key, if any is.
    #[must_use]
    pub fn new(current: ClusterKey, others: Vec<ClusterKey>, cluster: KeyFingerprint) -> Self {
        let mut keys = Self { current, others: Vec::new(), cluster };
        for other in others {
            if keys.all().all(|key| key.fingerprint() != other.fingerprint()) {
                keys.others.push(other);
            }
        }
        keys
    }

    fn all(&self) -> impl Iterator<Item = &ClusterKey> {
        std::iter::once(&self.current).chain(&self.others)
    }

    /// The secret of [`crate::session::Key::derive`] for new sessions, and those of others.
    #[must_use]
    pub fn session_secrets(&self) -> ([u8; 32], Vec<[u8; 32]>) {
        (self.current.session_secret(), self.others.iter().map(ClusterKey::session_secret).collect())
    }

    /// Secrets that the keys of access tokens are made of, each with its name, the one that signs first. That of the
    /// cluster key has no name.
    #[must_use]
    pub fn token_secrets(&self) -> Vec<(String, [u8; 32])> {
        let named = |key: &ClusterKey| {
            let is_clusters = key.fingerprint() == self.cluster;
            (if is_clusters { String::new() } else { key.fingerprint().to_string() }, key.token_secret())
        };
        self.all().map(named).collect()
    }

    /// What tells them from others, that for new sessions first.
    #[must_use]
    pub fn fingerprints(&self) -> Vec<String> {
        self.all().map(|key| key.fingerprint().to_string()).collect()
    }
}
