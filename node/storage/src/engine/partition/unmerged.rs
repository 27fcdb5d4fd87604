//! The replicated writes that are logged, but whose records are still only on a stalled disk.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use bytes::Bytes;
use sojourn_model::session::Key;

use super::{CACHE_SLOT_OVERHEAD_BYTES, CacheLookup, LoadedRecord, PartitionState};

impl PartitionState {
    /// The record must not be cached. The write counts as dirty, which limits the memory of all such writes.
    pub(in crate::engine) fn add_unmerged_write(&mut self, key: Key, fragment: &Bytes) {
        if let Some(filter) = &self.logout_and_policy_change_filter {
            filter.mark_record_changed(&key);
            filter.add_record(&key, fragment);
        }
        self.dirty_bytes += memory_bytes(fragment);
        // The original would keep its whole batch in memory.
        self.unmerged_writes.entry(key).or_default().push(Bytes::copy_from_slice(fragment));
    }

    pub(in crate::engine) fn unmerged_keys(&self) -> impl Iterator<Item = Key> {
        self.unmerged_writes.keys().copied()
    }

    /// Caches a record that has unmerged writes, and returns them. The caller must merge them before it unlocks.
    pub(in crate::engine) fn take_unmerged_writes(&mut self, loaded: &LoadedRecord) -> Vec<Bytes> {
        let Some(writes) = self.unmerged_writes.remove(&loaded.key) else { return Vec::new() };
        if let CacheLookup::CacheMiss { .. } = self.look_up_record(&loaded.key, Some(loaded)) {
            self.unmerged_writes.insert(loaded.key, writes);
            return Vec::new();
        }
        self.dirty_bytes -= writes.iter().map(memory_bytes).sum::<usize>();
        writes
    }
}

fn memory_bytes(fragment: &Bytes) -> usize {
    CACHE_SLOT_OVERHEAD_BYTES + fragment.len()
}
