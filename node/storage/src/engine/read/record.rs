//! Reads a single record from memory or from the store.

use std::sync::Arc;

use bytes::Bytes;
use sojourn_model::session::{Key, VersionVector};
use sojourn_model::step::SessionCommandError;

use crate::engine::Engine;
use crate::engine::error::EngineError;
use crate::engine::partition::{CacheLookup, LoadedRecord, PartitionState};
use crate::engine::shared::EngineShared;

/// A record's encoded state, and the version vector from which a reader's causal token is built.
#[derive(Debug, Clone)]
pub struct Record {
    /// The encoded session. It may have expired or been revoked, so check it with a `SessionView`.
    pub state: Bytes,
    /// A version vector that covers every write that this record may contain. The reader's causal token is
    /// built from it.
    ///
    /// It also covers writes that were copied from a peer's record and are not in the local log yet.
    pub vector: VersionVector,
}

impl Engine {
    /// Reads a record from the cache, or from the store on a cache miss. A cache hit costs only a lock and a
    /// reference count increment.
    ///
    /// # Errors
    /// Returns [`SessionCommandError::Partial`] if the record was lost on disk and must be fetched from a peer. Returns
    /// [`EngineError::Store`] if the record is not cached and the disk fails.
    pub async fn read(&self, key: Key) -> Result<Option<Record>, EngineError> {
        self.shared.read_record(key).await
    }

    /// Returns a record's encoded state without waiting for the disk, and without the version vector that
    /// [`Self::read_if_in_memory`] computes. Returns `Some(None)` if the record does not exist, and `None` if the
    /// caller must use `read` instead.
    pub fn try_read_record_from_cache(&self, key: Key) -> Option<Option<Bytes>> {
        let (_, cell) = self.shared.partition_cell_for_key(&key).ok()?;
        match self.shared.with_partition_lock(cell, |state| state.look_up_record(&key, None)) {
            CacheLookup::Found(state) => Some(Some(state)),
            CacheLookup::Absent => Some(None),
            CacheLookup::CacheMiss { .. } | CacheLookup::LostAwaitingRepair => None,
        }
    }

    /// Calls `inspect` on a record without cloning its bytes. `inspect` receives `None` if the record does
    /// not exist. If the record must first be read from disk or fetched from a peer, returns `None` without
    /// calling `inspect`.
    ///
    /// `inspect` runs under the partition's lock. It may still read policies and global logouts. That cannot
    /// deadlock, because no code waits for another partition while it holds the lock of the partition that
    /// stores them.
    pub fn try_inspect_record<T>(&self, key: Key, inspect: impl FnOnce(Option<&Bytes>) -> T) -> Option<T> {
        let (_, cell) = self.shared.partition_cell_for_key(&key).ok()?;
        let mut state = cell.state.lock();
        if let Some(record) = state.cached_record(&key) {
            return Some(inspect(Some(record)));
        }
        matches!(state.look_up_record(&key, None), CacheLookup::Absent).then(|| inspect(None))
    }

    /// Reads a record without waiting for the disk. Returns `Some(None)` if the record does not exist, and
    /// `None` if the caller must use [`Self::read`] instead.
    #[must_use]
    pub fn read_if_in_memory(&self, key: Key) -> Option<Option<Record>> {
        let shared = &self.shared;
        let (_, cell) = shared.partition_cell_for_key(&key).ok()?;
        let look_up_with_vector = |state: &mut PartitionState| {
            (state.look_up_record(&key, None), shared.causal_token_vector_for_record(state, &key))
        };
        match shared.with_partition_lock(cell, look_up_with_vector) {
            (CacheLookup::Found(state), vector) => Some(Some(Record { state, vector })),
            (CacheLookup::Absent, _) => Some(None),
            (CacheLookup::CacheMiss { .. } | CacheLookup::LostAwaitingRepair, _) => None,
        }
    }
}

impl EngineShared {
    /// Implements [`Engine::read`].
    pub(in crate::engine) async fn read_record(
        self: &Arc<Self>,
        key: Key,
    ) -> Result<Option<Record>, EngineError> {
        self.read_into_cache(key, true).await
    }

    /// Without `may_evict`, the cache may exceed its limit until the caller evicts records.
    pub(in crate::engine) async fn read_into_cache(
        self: &Arc<Self>,
        key: Key,
        may_evict: bool,
    ) -> Result<Option<Record>, EngineError> {
        let (_, cell) = self.partition_cell_for_key(&key)?;
        let mut loaded: Option<LoadedRecord> = None;
        // The lock is not held during a store read, so look the record up again afterward. If it was evicted
        // in the meantime, the loaded state may be stale and is read again.
        loop {
            let (lookup, vector) = self.with_partition_lock(cell, |state| {
                (
                    state.look_up_record(&key, loaded.as_ref()),
                    self.causal_token_vector_for_record(state, &key),
                )
            });
            match lookup {
                CacheLookup::Found(state) => {
                    if may_evict && loaded.is_some() {
                        self.evict_a_few_records(cell);
                    }
                    return Ok(Some(Record { state, vector }));
                }
                CacheLookup::Absent => return Ok(None),
                CacheLookup::LostAwaitingRepair => {
                    return Err(EngineError::Refused(SessionCommandError::Partial));
                }
                CacheLookup::CacheMiss { evictions_before_disk_read } => {
                    loaded = Some(self.load_record(key, evictions_before_disk_read).await?)
                }
            }
        }
    }

    /// Returns a version vector that covers every write that a reader of the record at `key` may have seen,
    /// for use in a causal token.
    pub(in crate::engine) fn causal_token_vector_for_record(
        &self,
        partition: &mut PartitionState,
        key: &Key,
    ) -> VersionVector {
        partition.causal_token_vector_for_record(key, || self.env.clock.monotonic())
    }
}
