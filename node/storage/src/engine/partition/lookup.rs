//! The results of looking up a record in the cache and in the store.

use bytes::Bytes;
use sojourn_model::session::Key;

use super::deltas::RecordDeltaState;

/// The result of looking up a record in the cache.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::engine) enum CacheLookup {
    /// The record is cached, with this encoded state.
    Found(Bytes),
    /// The record exists neither in the cache nor in the store.
    Absent,
    /// The local copy of the record was lost, for example to disk corruption. The record must not be used
    /// until its full state is fetched from a peer.
    Quarantined,
    /// The record must be read from the store. `eviction_count` is the partition's eviction count at the time
    /// of the miss, which later shows whether that read has become stale.
    CacheMiss { eviction_count: u64 },
}

/// The result of reading a record from the store.
#[derive(Debug, Clone)]
pub(in crate::engine) enum StoreReadOutcome {
    /// A valid record, with its encoded state. For a large record, the second field says which of its fields
    /// are stored separately from its last full copy.
    Intact(Bytes, Option<RecordDeltaState>),
    Absent,
    /// The stored bytes are not a valid record.
    Corrupt,
}

/// The result of reading a record from the store after a cache miss.
#[derive(Debug, Clone)]
pub(in crate::engine) struct LoadedRecord {
    pub(in crate::engine) key: Key,
    pub(in crate::engine) read_outcome: StoreReadOutcome,
    /// The partition's eviction count before the read started.
    pub(in crate::engine) eviction_count_before_read: u64,
}
