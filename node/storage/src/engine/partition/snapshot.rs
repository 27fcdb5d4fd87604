//! Takes a snapshot of a partition's changes for a checkpoint, and updates the partition afterward. This
//! module is pure: it uses no clock, randomness or I/O.

use std::time::Duration;

use bytes::Bytes;
use sojourn_model::session::Key;

use super::PartitionState;
use super::deltas::{DeltaState, FieldNames};
use super::metadata::PartitionMetadata;

/// The changed records and encoded metadata of one partition, which a checkpoint writes in a single batch.
#[derive(Debug)]
pub(in crate::engine) struct CheckpointSnapshot {
    pub(in crate::engine) records: Vec<DirtyRecord>,
    pub(in crate::engine) metadata: Vec<u8>,
}

/// A changed record in a checkpoint snapshot.
#[derive(Debug)]
pub(in crate::engine) struct DirtyRecord {
    pub(in crate::engine) key: Key,
    /// The encoded record, or `None` if the record was removed.
    pub(in crate::engine) state: Option<Bytes>,
    /// How the record differs from its full copy in the store. It is `None` if the store has no copy, or if
    /// that copy is small enough to always be rewritten in full.
    pub(in crate::engine) delta_state: Option<DeltaState>,
}

impl PartitionState {
    /// Starts a checkpoint of this partition, and returns the data to write. Returns `None` if nothing has
    /// changed, a checkpoint is already in progress, or the partition has moved to other nodes and is being
    /// deleted.
    pub(in crate::engine) fn start_checkpoint(
        &mut self,
        now: Duration,
        base_bytes_min: usize,
    ) -> Option<CheckpointSnapshot> {
        let is_in_progress = !self.flushing_keys.is_empty() || self.oldest_flushing_block.is_some();
        if !self.metadata_changed || is_in_progress || self.pending_cleanup.is_some() {
            return None;
        }
        self.metadata_changed = false;
        self.flushing_keys = std::mem::take(&mut self.dirty_keys);
        self.flushing_keys.sort_unstable();
        if sojourn_model::injected_bug!(CheckpointAheadOfRecords) {
            self.dirty_keys.extend(self.flushing_keys.pop());
        }
        self.dirty_bytes = 0;
        let digest = self.digest();
        self.oldest_flushing_block = self.oldest_dirty_block.take();
        let slots = &mut self.slots;
        let deltas = &mut self.deltas;
        let snapshot_record = |key: &Key| {
            let state = slots.get_mut(key).and_then(|slot| {
                // The slot stays pinned until `finish_checkpoint`, because the store still has the old state.
                slot.is_dirty = false;
                slot.state.clone()
            });
            let is_large = state.as_ref().is_some_and(|state| state.len() >= base_bytes_min);
            DirtyRecord { key: *key, delta_state: deltas.take_for_checkpoint(*key, is_large), state }
        };
        let records = self.flushing_keys.iter().map(snapshot_record).collect();
        let needs_digest_rebuild = self.digest_rebuild.is_some();
        let metadata = PartitionMetadata::encode(
            &self.vectors,
            digest,
            needs_digest_rebuild,
            &self.partial_keys,
            &self.ahead_of_log,
            now,
        );
        Some(CheckpointSnapshot { records, metadata })
    }

    /// Finishes a checkpoint that was written to the store. Records that have not changed again can now be
    /// evicted. `deltas` lists the records for which only the changed fields were written.
    pub(in crate::engine) fn finish_checkpoint(&mut self, deltas: Vec<(Key, FieldNames)>) {
        self.oldest_flushing_block = None;
        for (key, entries) in deltas {
            self.deltas.record_delta_written(&key, entries);
        }
        for key in std::mem::take(&mut self.flushing_keys) {
            let Some(slot) = self.slots.get_mut(&key).filter(|slot| !slot.is_dirty) else { continue };
            slot.is_pinned = false;
            // Round-trip through `Vec` to free the reference count that `Bytes` allocated when the checkpoint
            // cloned the state.
            if let Some(state) = slot.state.take_if(|state| state.is_unique()) {
                slot.state = Some(Vec::from(state).into());
            }
            if slot.state.is_none() {
                self.evict_slot(&key);
            }
        }
    }

    /// Marks the records that were merged from peers as durable, now that the checkpoint is synced. A record
    /// that has changed again must wait for the next checkpoint.
    pub(in crate::engine) fn on_checkpoint_synced(&mut self) {
        self.unlogged_keys.retain(|key| self.slots.get_mut(key).is_some_and(|slot| slot.is_dirty));
    }

    /// Returns the oldest log block that crash recovery would need for this partition.
    pub(in crate::engine) fn oldest_needed_block(&self) -> Option<u64> {
        self.oldest_flushing_block.or(self.oldest_dirty_block)
    }
}

#[cfg(test)]
mod tests {
    use sojourn_model::session::Partition;

    use super::super::{ChangeScope, IdempotencyWindow, KeyRange};
    use super::*;

    #[test]
    fn record_changed_during_checkpoint_stays_dirty() {
        let mut partition = PartitionState::new(
            KeyRange::for_partition(Partition(0), 1),
            PartitionMetadata::default(),
            IdempotencyWindow::new(1, 1),
        );
        let write = |partition: &mut PartitionState, key, state: &'static str| {
            let held = partition.cached_state(&key).cloned();
            partition.replace_record(key, held.as_ref(), Some(state.into()), false, ChangeScope::WholeRecord);
            partition.mark_unlogged(key);
        };
        let start = |partition: &mut PartitionState| {
            let snapshot = partition.start_checkpoint(Duration::ZERO, usize::MAX).unwrap();
            Vec::from_iter(snapshot.records.iter().map(|taken| taken.key))
        };
        let unchanged = Key([1; 16]);
        let rewritten = Key([2; 16]);
        [rewritten, unchanged, rewritten].into_iter().for_each(|key| write(&mut partition, key, "old"));
        assert_eq!(start(&mut partition), [unchanged, rewritten]);
        write(&mut partition, rewritten, "new");
        partition.finish_checkpoint(Vec::new());
        partition.on_checkpoint_synced();
        for _ in 0..8 {
            partition.evict_one();
        }
        assert_eq!(Vec::from_iter(partition.cached_records_after(None)), [(rewritten, Some("new".into()))]);
        assert!(partition.is_unlogged(&rewritten) && !partition.is_unlogged(&unchanged));
        assert_eq!(start(&mut partition), [rewritten]);
    }
}
