//! The results of looking up a record in the cache and in the store.

use bytes::Bytes;
use sojourn_model::session::Key;

use super::deltas::ChangedRecordParts;

/// The result of looking up a record in the cache.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::engine) enum CacheLookup {
    /// The record is in the cache. Contains the record's encoded bytes.
    Found(Bytes),
    /// The record exists neither in the cache nor in the store.
    Absent,
    /// The local copy of the record was lost, for example to disk corruption. The record must not be used
    /// until its full state is fetched from a peer.
    LostAwaitingRepair,
    /// The record is not cached, and must be read from the store. The partition's current eviction count is
    /// included, so that the caller can detect an eviction during that read, which may make its result stale.
    CacheMiss { evictions_before_disk_read: u64 },
}

/// The result of reading a record from the store.
#[derive(Debug, Clone)]
pub(in crate::engine) enum StoreReadOutcome {
    /// A valid record, as its encoded bytes. A large record also has a `ChangedRecordParts`, which lists the
    /// session fields that changed since the record was last written to disk in full.
    Intact(Bytes, Option<ChangedRecordParts>),
    Absent,
    /// The stored bytes are not a valid record.
    Corrupt,
}

/// The result of reading a record from the store after a cache miss.
#[derive(Debug, Clone)]
pub(in crate::engine) struct LoadedRecord {
    pub(in crate::engine) key: Key,
    pub(in crate::engine) read_outcome: StoreReadOutcome,

    /// The number of records that the partition had evicted when the read started. If this record was evicted
    /// after that, the result may be stale.
    pub(in crate::engine) eviction_count_before_read: u64,
}
