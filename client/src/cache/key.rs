//! The key of a read cache entry.

use crate::routing::original_id;

const NAMESPACE_SEPARATOR: &[u8] = &[0];

/// Identifies a cache entry by hashes of the namespace and session ID, so that the cache stores no secret
/// IDs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct CacheKey {
    /// The hash of the namespace and the ID that the session was created with. Rotating the session's ID does
    /// not change this hash.
    pub(super) session_hash: [u8; blake3::OUT_LEN],
    /// The hash of the namespace and the full session ID that the caller presented.
    pub(super) id_hash: [u8; blake3::OUT_LEN],
}

impl CacheKey {
    pub(crate) fn new(namespace: &str, id: &str) -> Self {
        let hash = |id: &str| {
            let mut hasher = blake3::Hasher::new();
            hasher.update(namespace.as_bytes()).update(NAMESPACE_SEPARATOR).update(id.as_bytes());
            *hasher.finalize().as_bytes()
        };
        Self { session_hash: hash(original_id(id)), id_hash: hash(id) }
    }

    /// Returns the index of this session's counter among the read cache's write counters.
    pub(super) fn stripe(&self) -> usize {
        self.session_hash[0].into()
    }
}
