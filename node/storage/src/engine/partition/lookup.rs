//! The results of looking up a record in the cache and in the store.

use bytes::Bytes;
use sojourn_model::session::Key;

use super::deltas::DeltaState;

/// The result of looking up a record in the cache.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::engine) enum Lookup {
    /// The record is cached, with this encoded state.
    Found(Bytes),
    /// The record exists neither in the cache nor in the store.
    Absent,
    /// The record was lost on disk, and its full state must be fetched from a peer.
    Quarantined,
    /// The record must be read from the store. `evictions` is the current eviction count, which later shows
    /// whether the read has become stale.
    CacheMiss { evictions: u64 },
}

/// The result of reading a record from the store.
#[derive(Debug, Clone)]
pub(in crate::engine) enum StoredRecord {
    /// The record's validated state, and its delta state if the record is large.
    Intact(Bytes, Option<DeltaState>),
    Absent,
    /// The stored bytes are not a valid record.
    Corrupt,
}

/// A store read that was made after a cache miss.
#[derive(Debug, Clone)]
pub(in crate::engine) struct LoadedRecord {
    pub(in crate::engine) key: Key,
    pub(in crate::engine) stored: StoredRecord,
    /// The partition's eviction count before the read started.
    pub(in crate::engine) evictions: u64,
}
