//! The key of a read cache entry.

use crate::routing::pre_rotation_session_id;

const NAMESPACE_SEPARATOR: &[u8] = &[0];

/// Identifies a cache entry by hashes of the namespace and session ID, so that the cache stores no secret
/// IDs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct CacheKey {
    /// The hash of the namespace and the ID that the session was created with. Rotating the session's ID does
    /// not change this hash.
    pub(super) original_session_id_hash: [u8; blake3::OUT_LEN],
    /// The hash of the namespace and the exact session ID that the caller passed. Unlike
    /// `original_session_id_hash`, it changes each time the session's ID is rotated.
    pub(super) requested_session_id_hash: [u8; blake3::OUT_LEN],
}

impl CacheKey {
    pub(crate) fn new(namespace: &str, id: &str) -> Self {
        let hash = |id: &str| {
            let mut hasher = blake3::Hasher::new();
            hasher.update(namespace.as_bytes()).update(NAMESPACE_SEPARATOR).update(id.as_bytes());
            *hasher.finalize().as_bytes()
        };
        Self {
            original_session_id_hash: hash(pre_rotation_session_id(id)),
            requested_session_id_hash: hash(id),
        }
    }

    /// Returns the index of this session's write counter in the read cache. Several sessions can share a
    /// counter. If the counter changes during a read, a write may have overlapped that read.
    pub(super) fn index_into_write_counters(&self) -> usize {
        self.original_session_id_hash[0].into()
    }
}
