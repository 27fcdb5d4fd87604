//! A partition's record cache and its eviction policy. This module is pure: it uses no clock, randomness or
//! I/O.

use std::hint::black_box;

use bytes::Bytes;
use sojourn_model::session::{Key, Origin};

use super::PartitionState;

/// The memory that a cached record uses in addition to its encoded state, in bytes.
pub(in crate::engine) const CACHE_SLOT_OVERHEAD_BYTES: usize = 96;

/// The maximum number of cache entries that one eviction attempt examines.
pub(in crate::engine) const CACHE_EVICTION_CANDIDATES_MAX: usize = 16;

/// A partition is mostly dirty if its clean records use less than its cache memory divided by this value.
const CLEAN_SHARE_DIVISOR: usize = 6;

/// The cache entry for one record.
#[derive(Debug, Default)]
pub(super) struct CacheSlot {
    /// The encoded record, or `None` if it does not exist. `None` overrides the copy on disk, where a deleted
    /// record can remain until the next checkpoint.
    pub(super) encoded_record: Option<Bytes>,
    /// Whether the slot has changes that are not yet in the store, and therefore must not be evicted.
    pub(super) is_pinned: bool,
    /// Whether the record has changed since it was last added to a snapshot.
    pub(super) is_dirty: bool,
    /// The partition's `checkpoint_parity` at the last change.
    pub(super) checkpoint_parity: bool,
    /// Whether the record was accessed since the CLOCK eviction algorithm last examined it.
    pub(super) is_recently_used: bool,
    /// Whether this record's hash has yet to be added to the partition's digest. A record that is large or
    /// changes repeatedly is hashed only when the digest is next needed, instead of after every change.
    pub(super) is_missing_from_digest: bool,
    /// Whether more than the idle timeout and the time of last use has changed since the last checkpoint began.
    pub(super) has_changed_content: bool,
}

impl CacheSlot {
    pub(super) fn memory_bytes(&self) -> usize {
        CACHE_SLOT_OVERHEAD_BYTES + self.encoded_record.as_ref().map_or(0, Bytes::len)
    }
}

impl PartitionState {
    /// Returns two sizes in bytes: the memory used by all cached records, and the part of it used by dirty
    /// records (those that are waiting for a checkpoint).
    ///
    /// Records that the running checkpoint is writing do not count as dirty. If they did, large records that
    /// change while they are written would count twice, and checkpoints would run back to back.
    pub(in crate::engine) fn cached_and_dirty_bytes(&self) -> (usize, usize) {
        (self.cache_bytes, self.dirty_bytes)
    }

    /// Returns whether the store contains records that are not cached.
    pub(in crate::engine) fn has_uncached_records(&self) -> bool {
        self.digest.records > self.cached_record_count
    }

    /// Returns the number of records that have been evicted so far.
    pub(in crate::engine) fn eviction_count(&self) -> u64 {
        self.eviction_history.total_evictions()
    }

    /// Returns whether a record in the key range `(after, end]` may have been evicted since the partition's
    /// eviction count was `earlier_eviction_count`.
    pub(in crate::engine) fn may_have_evicted_record_in_range(
        &self,
        after: Option<Key>,
        end: Option<Key>,
        earlier_eviction_count: u64,
    ) -> bool {
        let is_within =
            |key: &Key| after.is_none_or(|after| *key > after) && end.is_none_or(|end| *key <= end);
        self.eviction_history.may_have_evicted_since(earlier_eviction_count, is_within)
    }

    pub(in crate::engine) fn prefetch_slot(&self, key: &Key) {
        self.cache_slots.prefetch(key);
    }

    /// Prefetches the counters and the log index entry that the next write from `origin` will update, so that
    /// they are in the CPU cache. The record itself is not prefetched.
    pub(in crate::engine) fn prefetch_for_write(&self, origin: &Origin) {
        self.log_entry_locations.prefetch_tail_into_cpu_cache(origin);
        // `black_box` keeps the compiler from removing these reads, whose only purpose is to load the cache
        // lines.
        black_box((
            self.last_assigned_seq(origin),
            self.cached_and_dirty_bytes(),
            self.digest.records,
            self.oldest_uncheckpointed_block,
        ));
    }

    /// Adds an entry for the record at `key` to the cache. The key must not be cached yet.
    pub(super) fn insert_cache_entry(&mut self, key: Key, slot: CacheSlot) {
        self.cache_bytes += slot.memory_bytes();
        self.cached_record_count += u64::from(slot.encoded_record.is_some());
        self.cache_slots.get_or_insert_with(key, || slot);
    }

    fn subtract_slot_from_totals(&mut self, slot: &CacheSlot) {
        self.cache_bytes -= slot.memory_bytes();
        self.cached_record_count -= u64::from(slot.encoded_record.is_some());
    }

    /// Tries to evict one record, unless few are clean. Those few are the ones in use, and the partitions that a
    /// checkpoint has written more recently have better candidates.
    pub(in crate::engine) fn evict_one_record_unless_mostly_dirty(&mut self) {
        if self.cache_bytes.saturating_sub(self.dirty_bytes) >= self.cache_bytes / CLEAN_SHARE_DIVISOR {
            self.free_bytes_by_evicting_one_record();
        }
    }

    /// Tries to evict one record with the CLOCK algorithm, examining at most `CACHE_EVICTION_CANDIDATES_MAX` slots.
    /// Returns the number of bytes freed.
    pub(in crate::engine) fn free_bytes_by_evicting_one_record(&mut self) -> usize {
        let mut victim = None;
        let mut cursor = None;
        for (key, slot) in
            self.cache_slots.iter_mut_after(self.eviction_cursor).take(CACHE_EVICTION_CANDIDATES_MAX)
        {
            cursor = Some(*key);
            // A recently used slot gets a second chance: its flag is cleared, and the next pass can evict it.
            if !slot.is_pinned && !std::mem::take(&mut slot.is_recently_used) {
                victim = Some(*key);
                break;
            }
        }
        self.eviction_cursor = cursor;
        victim.map_or(0, |key| self.evict_cached_record(&key))
    }

    /// Evicts a record that has no unsaved changes, unless it was used since the previous call.
    pub(in crate::engine) fn evict_if_unused(&mut self, key: &Key) {
        let Some(slot) = self.cache_slots.get_mut(key).filter(|slot| !slot.is_pinned) else { return };
        if !std::mem::take(&mut slot.is_recently_used) {
            self.evict_cached_record(key);
        }
    }

    pub(in crate::engine) fn is_cached(&mut self, key: &Key) -> bool {
        self.cache_slots.get_mut(key).is_some()
    }

    pub(super) fn evict_cached_record(&mut self, key: &Key) -> usize {
        let Some(slot) = self.cache_slots.remove(key) else { return 0 };
        self.subtract_slot_from_totals(&slot);
        if let Some(record) = &slot.encoded_record {
            self.cold_records.add(key, record);
        }
        self.changed_field_tracker.untrack_record(key);
        self.eviction_history.add_evicted_key(*key);
        slot.memory_bytes()
    }

    /// Returns the cached records whose keys are greater than `after`, in key order. A value of `None` means
    /// that the record does not exist, even if the store still has an old copy of it.
    pub(in crate::engine) fn cached_records_after(
        &self,
        after: Option<Key>,
    ) -> impl Iterator<Item = (Key, Option<Bytes>)> + '_ {
        self.cache_slots.iter_after(after).map(|(key, slot)| (*key, slot.encoded_record.clone()))
    }
}
