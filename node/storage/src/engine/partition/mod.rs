//! The in-memory state of one partition: its cached records, the log entries that it has received, and the
//! blocks that contain those entries.
//!
//! Records are cached in encoded form. A changed record is pinned until a checkpoint has written it to the
//! store. Any other record can be evicted and loaded again.
//!
//! This module is pure: it uses no clock, randomness or I/O.

pub(super) mod ahead_of_log;
mod cache;
mod causality;
pub(super) mod deltas;
mod digest_rebuild;
mod eviction_history;
mod global_filter;
pub(super) mod idempotency;
mod key_map;
mod lookup;
pub(super) mod metadata;
mod quarantine;
mod ranges;
mod released;
mod snapshot;
mod stored_keys;
pub(super) mod vectors;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use sojourn_model::session::codec::patch::Patch;
use sojourn_model::session::{Key, VersionVector};

pub(super) use cache::{EVICTION_STEPS_MAX, SLOT_OVERHEAD_BYTES};
pub(crate) use global_filter::GlobalFilter;
pub(super) use key_map::KeyRange;
pub(super) use lookup::{LoadedRecord, Lookup, StoredRecord};
pub(super) use snapshot::{CheckpointSnapshot, DirtyRecord};

use super::digest::{PartitionDigest, hash_record};
use super::log::LogIndex;
use ahead_of_log::WritesAheadOfLog;
use cache::CacheSlot;
use deltas::{ChangeScope, DeltaTracker};
use digest_rebuild::DigestRebuild;
use eviction_history::EvictionHistory;
use idempotency::IdempotencyWindow;
use key_map::KeyMap;
use metadata::PartitionMetadata;
use stored_keys::StoredKeyFilter;
use vectors::ReceivedDots;

/// The record size in bytes from which hashing is postponed until the partition's digest is requested.
const LAZY_HASH_BYTES_MIN: usize = 4 << 10;

/// The in-memory state of one partition.
#[derive(Debug)]
pub(super) struct PartitionState {
    /// The record cache.
    slots: KeyMap<CacheSlot>,
    slots_bytes: usize,
    /// The number of records in the cache, not counting entries that only mark a key as absent. Any other
    /// records of the partition are only in the store.
    cached_count: u64,
    /// The recently evicted keys. If a record was evicted while it was being read from the store, the result
    /// of that read may be stale.
    eviction_history: EvictionHistory,
    stored_keys: StoredKeyFilter,
    /// The last key that the CLOCK eviction algorithm examined. The next eviction attempt continues after it.
    eviction_cursor: Option<Key>,
    /// The keys of the records that have changed since the last checkpoint began. Their slots have
    /// [`CacheSlot::is_dirty`] set.
    dirty_keys: Vec<Key>,
    dirty_bytes: usize,
    deltas: DeltaTracker,
    /// The keys of the records that the current checkpoint is writing to the store.
    flushing_keys: Vec<Key>,
    /// The keys of records into which a peer's full state was merged. Such a merge is not written to the log,
    /// so only a checkpoint makes it durable.
    unlogged_keys: BTreeSet<Key>,
    metadata_changed: bool,
    /// The keys of records whose full state must be fetched from a peer.
    partial_keys: BTreeSet<Key>,
    /// The records whose local copy may have been lost, for example to disk corruption. Each key maps to the
    /// writes that the partition had received when the loss was detected. A peer's copy must include those
    /// writes to repair the record.
    lost_records: BTreeMap<Key, VersionVector>,
    digest: PartitionDigest,
    /// The keys of the records whose hashes are not yet included in `digest`. These records cannot be
    /// evicted, and the next checkpoint hashes them before it writes the digest.
    unhashed_keys: Vec<Key>,
    /// The summary that lets requests check for global logouts and policy changes without locking this
    /// partition. It is `None` except in the global partition.
    global_filter: Option<Arc<GlobalFilter>>,
    /// The progress of a digest rebuild, if one is running. Until the rebuild finishes, only the record count
    /// in `digest` is correct.
    digest_rebuild: Option<DigestRebuild>,
    /// The number of the oldest log block with a write that no checkpoint has picked up yet.
    oldest_dirty_block: Option<u64>,
    /// The number of the oldest log block with a write that the running checkpoint is storing.
    oldest_flushing_block: Option<u64>,
    pub(super) vectors: ReceivedDots,
    ahead_of_log: WritesAheadOfLog,
    pub(super) log_index: LogIndex,
    pub(super) idempotency_window: IdempotencyWindow,
    /// The last sequence number that this node had assigned in the partition before the partition moved to
    /// other nodes, or 0 if it has not moved since startup. It prevents reusing a number if the partition
    /// comes back.
    last_seq_at_release: u64,
    pending_cleanup: Option<released::PendingCleanup>,
}

impl PartitionState {
    pub(super) fn new(
        range: KeyRange,
        metadata: PartitionMetadata,
        idempotency_window: IdempotencyWindow,
    ) -> Self {
        let seen = metadata.vectors.highest_received();
        Self {
            slots: KeyMap::new(range),
            slots_bytes: 0,
            cached_count: 0,
            eviction_history: EvictionHistory::default(),
            stored_keys: StoredKeyFilter::new(metadata.digest.records),
            eviction_cursor: None,
            dirty_keys: Vec::new(),
            dirty_bytes: 0,
            deltas: DeltaTracker::default(),
            flushing_keys: Vec::new(),
            unlogged_keys: BTreeSet::new(),
            metadata_changed: false,
            // The metadata does not say which partial records were lost on disk, so treat all of them as
            // lost.
            lost_records: metadata.partial_keys.iter().map(|key| (*key, seen.clone())).collect(),
            partial_keys: metadata.partial_keys,
            digest: metadata.digest,
            unhashed_keys: Vec::new(),
            global_filter: None,
            digest_rebuild: metadata.needs_digest_rebuild.then(DigestRebuild::default),
            oldest_dirty_block: None,
            oldest_flushing_block: None,
            vectors: metadata.vectors,
            ahead_of_log: if sojourn_model::injected_bug!(TokenForgetsAtStart) {
                WritesAheadOfLog::default()
            } else {
                metadata.ahead_of_log
            },
            log_index: LogIndex::default(),
            idempotency_window,
            last_seq_at_release: 0,
            pending_cleanup: None,
        }
    }

    /// Marks this as the global partition, which stores policies and global logouts, and returns a new
    /// lock-free summary of it. Call this before any record changes.
    pub(super) fn make_global(&mut self) -> Arc<GlobalFilter> {
        let filter = self.global_filter.insert(Arc::default());
        self.partial_keys.iter().for_each(|key| filter.add_incomplete_record(key));
        if self.digest.records == 0 || sojourn_model::injected_bug!(FilterIsEmptyAtStart) {
            filter.mark_complete();
        }
        Arc::clone(filter)
    }

    pub(super) fn record_count(&self) -> u64 {
        self.digest.records
    }

    /// Returns the partition's digest, after hashing the records whose hashing was postponed.
    pub(super) fn digest(&mut self) -> PartitionDigest {
        for key in std::mem::take(&mut self.unhashed_keys) {
            let Some(slot) = self.slots.get_mut(&key) else { continue };
            slot.is_unhashed = false;
            let postponed_hash = slot.state.as_ref().map_or(0, |state| hash_record(&key, state));
            self.digest.digest = self.digest.digest.wrapping_add(postponed_hash);
        }
        self.digest
    }

    pub(super) fn partial_keys(&self) -> &BTreeSet<Key> {
        &self.partial_keys
    }

    /// Returns a record's encoded state if it is cached, and marks the record as recently used. A record that
    /// [`Self::look_up_record`] has just returned is always cached.
    pub(super) fn cached_state(&mut self, key: &Key) -> Option<&Bytes> {
        let slot = self.slots.get_mut(key)?;
        slot.is_recently_used = true;
        slot.state.as_ref()
    }

    /// Looks up a record in the cache. `loaded` is the result of reading the record from the store after an
    /// earlier cache miss. If the record is still not cached, that result is cached and returned, unless it
    /// may be stale.
    pub(super) fn look_up(&mut self, key: &Key, loaded: Option<&LoadedRecord>) -> Lookup {
        if let Some(slot) = self.slots.get_mut(key) {
            slot.is_recently_used = true;
            return match slot.state.clone() {
                Some(state) => Lookup::Found(state),
                None => self.missing_record_lookup(key),
            };
        }
        if !self.has_uncached_records() || !self.stored_keys.may_contain(key) {
            return self.missing_record_lookup(key);
        }
        // Since the store was read, the record may have been changed, checkpointed and evicted. The result of
        // the read is therefore valid only if the record has not been evicted since.
        let is_current = |loaded: &&LoadedRecord| {
            loaded.key == *key
                && !self.eviction_history.may_have_evicted_since(loaded.evictions, |evicted| evicted == key)
        };
        match loaded.filter(is_current) {
            Some(LoadedRecord { stored: StoredRecord::Intact(state, base), .. }) => {
                self.deltas.record_loaded(*key, base.clone());
                self.insert_slot(
                    *key,
                    CacheSlot { state: Some(state.clone()), is_recently_used: true, ..CacheSlot::default() },
                );
                Lookup::Found(state.clone())
            }
            Some(LoadedRecord { stored: StoredRecord::Absent, .. }) => {
                // Cache the absence. Otherwise, every lookup of a missing record, such as the policy of a
                // namespace that has none, would read the disk. The slot is not marked as used, so that
                // lookups of made-up IDs do not evict real sessions.
                self.insert_slot(*key, CacheSlot::default());
                self.missing_record_lookup(key)
            }
            Some(LoadedRecord { stored: StoredRecord::Corrupt, .. }) => {
                self.quarantine(*key);
                Lookup::Quarantined
            }
            None => Lookup::CacheMiss { evictions: self.eviction_count() },
        }
    }

    /// Returns the lookup result for a key that has no record. It is `Quarantined` if the record is waiting
    /// to be fetched from a peer, and `Absent` otherwise.
    fn missing_record_lookup(&self, key: &Key) -> Lookup {
        if self.partial_keys.contains(key) { Lookup::Quarantined } else { Lookup::Absent }
    }

    /// Replaces a record, or removes it if `state` is `None`. `old_state` must be the state that
    /// [`Self::look_up_record`] returned. `is_partial` says whether the new state lacks writes that must be
    /// fetched from a peer.
    pub(super) fn replace_record(
        &mut self,
        key: Key,
        old_state: Option<&Bytes>,
        state: Option<Bytes>,
        is_partial: bool,
        changed: ChangeScope,
    ) {
        if let Some(filter) = &self.global_filter {
            filter.bump_revision(&key);
            state.iter().for_each(|state| filter.add_record(&key, state));
        }
        self.deltas.record_change(&key, changed);
        debug_assert!(self.cached_state(&key) == old_state, "the old state differs from the cached state");
        // A lost record stays partial until it is restored, regardless of what is merged into it in the
        // meantime.
        if (is_partial || self.lost_records.contains_key(&key)) && state.is_some() {
            self.partial_keys.insert(key);
        } else {
            self.partial_keys.remove(&key);
            self.lost_records.remove(&key);
        }
        match (old_state, &state) {
            (_, None) => self.ahead_of_log.remove_record(&key),
            (None, Some(_)) => self.stored_keys.add(&key),
            (Some(_), Some(_)) => {}
        }
        self.update_slot(key, |_| state);
    }

    /// Overwrites attributes of a cached record. The buffer is patched in place unless another reference to
    /// it exists.
    pub(super) fn patch_record<'n>(&mut self, key: Key, patch: &Patch, names: impl Iterator<Item = &'n str>) {
        self.global_filter.iter().for_each(|filter| filter.bump_revision(&key));
        self.deltas.record_overwrite(&key, names);
        self.update_slot(key, |old_state| old_state.map(|old_state| patch.apply(old_state)));
    }

    /// Replaces a record's state with the result of `change`, marks the record as dirty, and updates the
    /// digest and the size totals.
    fn update_slot(&mut self, key: Key, change: impl FnOnce(Option<Bytes>) -> Option<Bytes>) {
        let slot = self.slots.get_or_insert_with(key, || {
            self.slots_bytes += SLOT_OVERHEAD_BYTES;
            CacheSlot::default()
        });
        let bytes_before = slot.memory_bytes();
        let was_dirty = slot.is_dirty;
        let old_state = slot.state.take();
        if let Some(old_state) = &old_state {
            self.cached_count -= 1;
            // An unhashed record counts in the digest with a hash of 0 until `digest` adds its real hash.
            self.digest.remove_hash(if slot.is_unhashed { 0 } else { hash_record(&key, old_state) });
            self.digest_rebuild
                .iter_mut()
                .for_each(|recount| recount.apply_change(&key, Some(old_state), None));
        }
        *slot = CacheSlot {
            state: change(old_state),
            is_pinned: true,
            is_dirty: true,
            is_recently_used: true,
            ..*slot
        };
        if let Some(state) = &slot.state {
            // Postpone hashing a record that is large or changes repeatedly, because only its final state
            // needs a hash.
            if (was_dirty || state.len() >= LAZY_HASH_BYTES_MIN)
                && !std::mem::replace(&mut slot.is_unhashed, true)
            {
                self.unhashed_keys.push(key);
            }
            self.digest.add_hash(if slot.is_unhashed { 0 } else { hash_record(&key, state) });
            self.digest_rebuild.iter_mut().for_each(|recount| recount.apply_change(&key, None, Some(state)));
        }
        self.cached_count += u64::from(slot.state.is_some());
        self.slots_bytes = self.slots_bytes + slot.memory_bytes() - bytes_before;
        self.dirty_bytes += slot.memory_bytes();
        if was_dirty {
            // `dirty_bytes` already includes this record with its previous size.
            self.dirty_bytes = self.dirty_bytes.saturating_sub(bytes_before);
        } else {
            self.dirty_keys.push(key);
        }
        self.metadata_changed = true;
    }

    /// Starts rebuilding the Bloom filter of stored keys.
    pub(super) fn begin_filter_rebuild(&mut self) {
        self.stored_keys.begin_rebuild(self.digest.records);
    }

    /// Adds a page of scanned records to the Bloom filter of stored keys that is being rebuilt. In the global
    /// partition, also adds them to the Bloom filter of logouts.
    pub(super) fn add_to_filter_rebuild(&mut self, records: &[(Key, Bytes)]) {
        self.stored_keys.add_scanned_keys(records.iter().map(|(key, _)| key));
        if let Some(filter) = &self.global_filter {
            records.iter().for_each(|(key, state)| filter.add_record(key, state));
        }
    }

    /// Activates the rebuilt Bloom filter of stored keys, so that lookups of keys that are not in it skip the
    /// disk. Call this only after a full scan of the cache and the store that started after
    /// `begin_key_filter_rebuild`.
    pub(super) fn finish_filter_rebuild(&mut self) {
        self.stored_keys.finish_rebuild();
        self.global_filter.iter().for_each(|filter| filter.mark_complete());
    }

    /// Marks a record as containing writes that are not in the log, and that only a checkpoint can make
    /// durable.
    pub(super) fn mark_unlogged(&mut self, key: Key) {
        self.unlogged_keys.insert(key);
    }

    /// Returns whether any record contains writes that are neither in the log nor synced by a checkpoint.
    pub(super) fn has_unlogged_writes(&self) -> bool {
        !self.unlogged_keys.is_empty()
    }

    pub(super) fn is_unlogged(&self, key: &Key) -> bool {
        self.unlogged_keys.contains(key)
    }

    /// Notes that the log block `block` contains a write that is not checkpointed yet, so that log truncation
    /// keeps the block.
    pub(super) fn record_logged_block(&mut self, block: u64) {
        self.oldest_dirty_block.get_or_insert(block);
        self.metadata_changed = true;
    }

    /// Marks the metadata as changed, so that the next checkpoint writes it even if no record has changed.
    pub(super) fn mark_metadata_changed(&mut self) {
        self.metadata_changed = true;
    }
}
