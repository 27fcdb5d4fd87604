//! The key of a read cache entry.

use crate::routing::first_id;

const SEPARATOR: &[u8] = &[0];

/// Identifies a cache entry by hashes of the namespace and session ID, so that the cache stores no secret
/// IDs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Key {
    /// The hash of the session's original ID, which stays the same across rotations.
    pub(super) session: [u8; blake3::OUT_LEN],
    /// The hash of the full session ID that the caller presented.
    pub(super) id: [u8; blake3::OUT_LEN],
}

impl Key {
    pub(crate) fn of(namespace: &str, id: &str) -> Self {
        let hash = |id: &str| {
            let mut hasher = blake3::Hasher::new();
            hasher.update(namespace.as_bytes()).update(SEPARATOR).update(id.as_bytes());
            *hasher.finalize().as_bytes()
        };
        Self { session: hash(first_id(id)), id: hash(id) }
    }

    /// Returns the index of the write counter that covers this session.
    pub(super) fn stripe(&self) -> usize {
        self.session[0].into()
    }
}
