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
mod cold_records;
pub(super) mod deleted_expiries;
pub(super) mod deltas;
mod digest_rebuild;
mod eviction_history;
mod global_filter;
pub(super) mod idempotency;
mod key_map;
mod key_stack;
mod lookup;
pub(super) mod metadata;
mod namespace_names;
mod quarantine;
mod ranges;
mod released;
mod snapshot;
mod unmerged;

pub(super) mod vectors;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use sojourn_model::session::codec::patch::EncodedRecordPatch;
use sojourn_model::session::{Key, VersionVector};

pub(super) use cache::{CACHE_EVICTION_CANDIDATES_MAX, CACHE_SLOT_OVERHEAD_BYTES};
pub(super) use cold_records::{DiskPagePlan, ScanScope};
pub(crate) use global_filter::LogoutAndPolicyChangeFilter;
pub(super) use key_map::PartitionKeyRange;
use key_stack::KeyStack;
pub(super) use lookup::{CacheLookup, LoadedRecord, StoreReadOutcome};
pub(super) use snapshot::{CheckpointSnapshot, DirtyRecord, WrittenRecord};

use super::digest::{PartitionDigest, hash_record};
use super::log::LogIndex;
use ahead_of_log::WritesReceivedAheadOfLog;
use cache::CacheSlot;
use cold_records::ColdRecords;
use deleted_expiries::DeletedExpiries;
use deltas::{ChangedFieldTracker, ChangedRecordParts};
use digest_rebuild::DigestRebuild;
use eviction_history::EvictionHistory;
use idempotency::IdempotencyCache;
use key_map::SortedKeyMap;
use metadata::PartitionMetadata;
use snapshot::PartialSnapshot;
use vectors::ReceivedDots;

/// A record of at least this many bytes is not hashed after every change. It is hashed only when the
/// partition's digest is next requested.
const DEFERRED_HASHING_THRESHOLD_BYTES: usize = 4 << 10;
/// Limits how long that takes.
const UNHASHED_RECORDS_MAX: usize = 1_024;
/// Smaller records are cheap to hash, and gossip requests the digests of all partitions without yielding.
const UNHASHED_SMALL_RECORDS_MAX: usize = 8;

/// The in-memory state of one partition.
#[derive(Debug)]
pub(super) struct PartitionState {
    /// The partition's records that are cached in memory, by key. An entry may also mark a key as having no
    /// record.
    cache_slots: SortedKeyMap<CacheSlot>,
    cache_bytes: usize,
    /// The number of records in the cache, not counting entries that only mark a key as absent. Any other
    /// records of the partition are only in the store.
    cached_record_count: u64,
    /// The recently evicted keys. If a record was evicted while it was being read from the store, the result
    /// of that read may be stale.
    eviction_history: EvictionHistory,
    cold_records: ColdRecords,
    /// The key at which the last cache eviction scan stopped (the "hand" of the CLOCK algorithm). The next
    /// scan continues after it.
    eviction_cursor: Option<Key>,
    /// The keys of the records that have changed since the last checkpoint began. Their slots have
    /// [`CacheSlot::is_dirty`] set.
    dirty_keys: KeyStack,
    dirty_bytes: usize,
    /// The encoded writes that wait for their records, in the log's order.
    unmerged_writes: BTreeMap<Key, Vec<Bytes>>,
    changed_field_tracker: ChangedFieldTracker,
    is_checkpoint_running: bool,
    /// Flips when a checkpoint starts. A dirty slot with the other value belongs in `partial_snapshot`.
    checkpoint_parity: bool,
    partial_snapshot: Option<PartialSnapshot>,
    /// The keys of the records that were merged with a whole record received from a peer. Such a merge is not
    /// written to the log, so only a checkpoint makes it durable.
    keys_with_unlogged_writes: BTreeSet<Key>,
    /// The same, for the merges that the running checkpoint covers.
    unlogged_keys_being_checkpointed: BTreeSet<Key>,
    is_metadata_dirty: bool,
    /// The keys of records whose full state must be fetched from a peer.
    incomplete_record_keys: BTreeSet<Key>,
    /// The records that need repair because their local copy may have been lost, for example to disk
    /// corruption. Each key maps to a version vector of the writes that a peer's copy must contain to replace
    /// the lost one.
    writes_needed_for_repair_by_key: BTreeMap<Key, VersionVector>,
    digest: PartitionDigest,
    /// The keys of the records that have not yet been added to `digest`, the hash of the whole partition.
    /// These records cannot be evicted until they are added, which happens by the next checkpoint.
    keys_not_yet_hashed_into_digest: Vec<Key>,
    /// Lets requests check, without locking this partition, whether a user was logged out everywhere or a
    /// policy has changed. It is `Some` only in the one partition that stores user records and policies.
    logout_and_policy_change_filter: Option<Arc<LogoutAndPolicyChangeFilter>>,
    /// The progress of recomputing `digest`, the hash of all records in the partition. `None` if no
    /// recomputation is running. While one runs, only the record count in `digest` is correct.
    digest_rebuild: Option<DigestRebuild>,
    /// The number of the oldest log block that contains a write that is not yet part of any checkpoint,
    /// whether finished or in progress.
    oldest_uncheckpointed_block: Option<u64>,
    /// The oldest log block that contains a write that the current checkpoint is saving, identified by its
    /// block number.
    oldest_block_being_checkpointed: Option<u64>,
    pub(super) received_dots: ReceivedDots,
    pub(super) deleted_expiries: DeletedExpiries,
    writes_received_ahead_of_log: WritesReceivedAheadOfLog,
    pub(super) log_entry_locations: LogIndex,
    pub(super) idempotency_cache: IdempotencyCache,
    /// The last sequence number that this node assigned to a write before the partition moved to other nodes.
    /// It is 0 if the partition has not moved since startup. If the partition comes back, numbering continues
    /// from here, so that no write ID is reused.
    last_seq_before_partition_moved: u64,
    pending_disk_cleanup: Option<released::ReleasedPartitionCleanup>,
}

impl PartitionState {
    pub(super) fn new(
        range: PartitionKeyRange,
        metadata: PartitionMetadata,
        idempotency_cache: IdempotencyCache,
    ) -> Self {
        let seen = metadata.received_dots.highest_received_seqs();
        Self {
            cache_slots: SortedKeyMap::new(range),
            cache_bytes: 0,
            cached_record_count: 0,
            eviction_history: EvictionHistory::default(),
            cold_records: ColdRecords::new(metadata.digest.records),
            eviction_cursor: None,
            dirty_keys: KeyStack::default(),
            dirty_bytes: 0,
            unmerged_writes: BTreeMap::new(),
            changed_field_tracker: ChangedFieldTracker::default(),
            is_checkpoint_running: false,
            checkpoint_parity: false,
            partial_snapshot: None,
            unlogged_keys_being_checkpointed: BTreeSet::new(),
            keys_with_unlogged_writes: BTreeSet::new(),
            is_metadata_dirty: false,
            // The metadata does not say which incomplete records were lost on disk, so treat all of them as
            // lost.
            writes_needed_for_repair_by_key: metadata
                .incomplete_record_keys
                .iter()
                .map(|key| (*key, seen.clone()))
                .collect(),
            incomplete_record_keys: metadata.incomplete_record_keys,
            digest: metadata.digest,
            keys_not_yet_hashed_into_digest: Vec::new(),
            logout_and_policy_change_filter: None,
            digest_rebuild: metadata.needs_digest_rebuild.then(DigestRebuild::default),
            oldest_uncheckpointed_block: None,
            oldest_block_being_checkpointed: None,
            received_dots: metadata.received_dots,
            deleted_expiries: metadata.deleted_expiries,
            writes_received_ahead_of_log: if sojourn_model::injected_bug!(TokenForgetsAtStart) {
                WritesReceivedAheadOfLog::default()
            } else {
                metadata.writes_awaiting_log_entries
            },
            log_entry_locations: LogIndex::default(),
            idempotency_cache,
            last_seq_before_partition_moved: 0,
            pending_disk_cleanup: None,
        }
    }

    /// Creates and returns the lock-free filter with which requests check for user-wide logouts and policy
    /// changes. Call this only on the partition that stores users and policies, and before modifying any of
    /// its records.
    pub(super) fn init_logout_and_policy_change_filter(&mut self) -> Arc<LogoutAndPolicyChangeFilter> {
        let filter = self.logout_and_policy_change_filter.insert(Arc::default());
        self.incomplete_record_keys.iter().for_each(|key| filter.add_record_with_missing_writes(key));
        if self.digest.records == 0 || sojourn_model::injected_bug!(FilterIsEmptyAtStart) {
            filter.mark_startup_scan_complete();
        }
        Arc::clone(filter)
    }

    pub(super) fn record_count(&self) -> u64 {
        self.digest.records
    }

    /// Returns the partition's digest. First hashes any changed records that the digest does not include yet.
    pub(super) fn digest(&mut self) -> PartitionDigest {
        for key in std::mem::take(&mut self.keys_not_yet_hashed_into_digest) {
            let Some(slot) = self.cache_slots.get_mut(&key) else { continue };
            slot.is_missing_from_digest = false;
            let postponed_hash = slot.encoded_record.as_ref().map_or(0, |state| hash_record(&key, state));
            self.digest.digest = self.digest.digest.wrapping_add(postponed_hash);
        }
        self.digest
    }

    pub(super) fn incomplete_record_keys(&self) -> &BTreeSet<Key> {
        &self.incomplete_record_keys
    }

    /// Returns a record's encoded state if it is cached, and marks the record as recently used. A record that
    /// [`Self::look_up_record`] has just returned is always cached.
    pub(super) fn cached_record(&mut self, key: &Key) -> Option<&Bytes> {
        let slot = self.cache_slots.get_mut(key)?;
        slot.is_recently_used = true;
        slot.encoded_record.as_ref()
    }

    /// Looks up a record in the cache. After a cache miss, the caller reads the record from the store and
    /// calls this again with the result in `loaded`. That result is then cached and returned, unless the
    /// cache already has the record or the result may be stale.
    pub(super) fn look_up_record(&mut self, key: &Key, loaded: Option<&LoadedRecord>) -> CacheLookup {
        if let Some(slot) = self.cache_slots.get_mut(key) {
            slot.is_recently_used = true;
            return match slot.encoded_record.clone() {
                Some(state) => CacheLookup::Found(state),
                None => self.classify_missing_record(key),
            };
        }
        if self.unmerged_writes.contains_key(key) {
            return CacheLookup::CacheMiss { evictions_before_disk_read: self.eviction_count() };
        }
        if !self.has_uncached_records() || !self.cold_records.may_contain(key) {
            return self.classify_missing_record(key);
        }
        // Since the store was read, the record may have been changed, checkpointed and evicted. The result of
        // the read is therefore valid only if the record has not been evicted since.
        let is_current = |loaded: &&LoadedRecord| {
            loaded.key == *key
                && !self
                    .eviction_history
                    .may_have_evicted_since(loaded.eviction_count_before_read, |evicted| evicted == key)
        };
        match loaded.filter(is_current) {
            Some(LoadedRecord { read_outcome: StoreReadOutcome::Intact(state, base), .. }) => {
                self.cold_records.remove(key, state);
                self.changed_field_tracker.track_loaded_record(*key, base.clone());
                self.insert_cache_entry(
                    *key,
                    CacheSlot {
                        encoded_record: Some(state.clone()),
                        is_recently_used: true,

                        ..CacheSlot::default()
                    },
                );
                CacheLookup::Found(state.clone())
            }
            Some(LoadedRecord { read_outcome: StoreReadOutcome::Absent, .. }) => {
                // Cache the absence. Otherwise, every lookup of a missing record, such as the policy of a
                // namespace that has none, would read the disk. The slot is not marked as used, so that
                // lookups of made-up IDs do not evict real sessions.
                self.insert_cache_entry(*key, CacheSlot::default());
                self.classify_missing_record(key)
            }
            Some(LoadedRecord { read_outcome: StoreReadOutcome::Corrupt, .. }) => {
                self.quarantine_corrupt_record(*key);
                CacheLookup::LostAwaitingRepair
            }
            None => CacheLookup::CacheMiss { evictions_before_disk_read: self.eviction_count() },
        }
    }

    /// Returns why this node has no record for `key`: `LostAwaitingRepair` if the record must first be fetched from
    /// a peer, or `Absent` if it simply does not exist here.
    fn classify_missing_record(&self, key: &Key) -> CacheLookup {
        if self.incomplete_record_keys.contains(key) {
            CacheLookup::LostAwaitingRepair
        } else {
            CacheLookup::Absent
        }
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
        changed: ChangedRecordParts,
    ) {
        if let Some(filter) = &self.logout_and_policy_change_filter {
            filter.mark_record_changed(&key);
            state.iter().for_each(|state| filter.add_record(&key, state));
        }
        self.add_to_snapshot_if_due(key);
        let is_touch = changed.is_touch();
        self.changed_field_tracker.track_change(&key, changed);
        debug_assert!(self.cached_record(&key) == old_state, "the old state differs from the cached state");
        // A lost record stays partial until it is restored, regardless of what is merged into it in the
        // meantime.
        if (is_partial || self.writes_needed_for_repair_by_key.contains_key(&key)) && state.is_some() {
            self.incomplete_record_keys.insert(key);
        } else {
            self.incomplete_record_keys.remove(&key);
            self.writes_needed_for_repair_by_key.remove(&key);
        }
        if state.is_none() {
            self.writes_received_ahead_of_log.stop_tracking_deleted_record(&key);
        }
        self.update_cache_slot(key, is_touch, |_| state);
    }

    /// Overwrites attributes of a cached record. The buffer is patched in place unless another reference to
    /// it exists.
    pub(super) fn patch_cached_attributes<'n>(
        &mut self,
        key: Key,
        patch: &EncodedRecordPatch,
        names: impl Iterator<Item = &'n str>,
    ) {
        self.logout_and_policy_change_filter.iter().for_each(|filter| filter.mark_record_changed(&key));
        self.add_to_snapshot_if_due(key);
        let mut names = names.peekable();
        let is_touch = names.peek().is_none();
        self.changed_field_tracker.track_overwritten_attributes(&key, names);
        self.update_cache_slot(key, is_touch, |old_state| old_state.map(|old_state| patch.apply(old_state)));
    }

    /// Replaces a record's state with the result of `change`, marks the record as dirty, and updates the
    /// digest and the size totals.
    fn update_cache_slot(
        &mut self,
        key: Key,
        is_touch: bool,
        change: impl FnOnce(Option<Bytes>) -> Option<Bytes>,
    ) {
        let slot = self.cache_slots.get_or_insert_with(key, || {
            self.cache_bytes += CACHE_SLOT_OVERHEAD_BYTES;
            CacheSlot::default()
        });
        let bytes_before = slot.memory_bytes();
        let was_dirty = slot.is_dirty;
        let old_state = slot.encoded_record.take();
        if let Some(old_state) = &old_state {
            self.cached_record_count -= 1;
            // An unhashed record counts in the digest with a hash of 0 until `digest` adds its real hash.
            self.digest.remove_hash(if slot.is_missing_from_digest {
                0
            } else {
                hash_record(&key, old_state)
            });
            self.digest_rebuild
                .iter_mut()
                .for_each(|rebuild| rebuild.apply_record_change(&key, Some(old_state), None));
        }
        *slot = CacheSlot {
            encoded_record: change(old_state),
            is_pinned: true,
            is_dirty: true,
            checkpoint_parity: self.checkpoint_parity,
            is_recently_used: true,
            has_changed_content: slot.has_changed_content || !is_touch,
            ..*slot
        };
        if let Some(state) = &slot.encoded_record {
            // Postpone hashing a record that is large or changes repeatedly, because only its final state
            // needs a hash.
            let has_room = self.keys_not_yet_hashed_into_digest.len() < UNHASHED_SMALL_RECORDS_MAX;
            if (was_dirty && has_room || state.len() >= DEFERRED_HASHING_THRESHOLD_BYTES)
                && !std::mem::replace(&mut slot.is_missing_from_digest, true)
            {
                self.keys_not_yet_hashed_into_digest.push(key);
            }
            self.digest.add_hash(if slot.is_missing_from_digest { 0 } else { hash_record(&key, state) });
            self.digest_rebuild
                .iter_mut()
                .for_each(|rebuild| rebuild.apply_record_change(&key, None, Some(state)));
        }
        self.cached_record_count += u64::from(slot.encoded_record.is_some());
        self.cache_bytes = self.cache_bytes + slot.memory_bytes() - bytes_before;
        self.dirty_bytes += slot.memory_bytes();
        if was_dirty {
            // `dirty_bytes` already includes this record with its previous size.
            self.dirty_bytes = self.dirty_bytes.saturating_sub(bytes_before);
        } else {
            self.dirty_keys.push(key);
        }
        if self.keys_not_yet_hashed_into_digest.len() > UNHASHED_RECORDS_MAX {
            self.digest();
        }
        self.is_metadata_dirty = true;
    }

    /// Marks a record as containing writes that are not in the log, and that only a checkpoint can make
    /// durable.
    pub(super) fn mark_record_has_unlogged_writes(&mut self, key: Key) {
        self.keys_with_unlogged_writes.insert(key);
    }

    /// Returns whether a crash would lose writes that were merged from a peer's copy of a record. Such writes
    /// bypass the log, so they are not durable until the next checkpoint.
    pub(super) fn has_unlogged_writes(&self) -> bool {
        !self.keys_with_unlogged_writes.is_empty() || !self.unlogged_keys_being_checkpointed.is_empty()
    }

    pub(super) fn record_has_unlogged_writes(&self, key: &Key) -> bool {
        self.keys_with_unlogged_writes.contains(key) || self.unlogged_keys_being_checkpointed.contains(key)
    }

    /// Prevents the log block `block` from being deleted until this partition's next checkpoint. Until then,
    /// the block is needed to recover the partition's writes.
    pub(super) fn retain_block_until_checkpoint(&mut self, block: u64) {
        self.oldest_uncheckpointed_block.get_or_insert(block);
        self.is_metadata_dirty = true;
    }

    /// Marks the metadata as changed, so that the next checkpoint writes it even if no record has changed.
    pub(super) fn mark_metadata_changed(&mut self) {
        self.is_metadata_dirty = true;
    }
}
