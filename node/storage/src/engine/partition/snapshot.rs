//! Takes a snapshot of a partition's changes for a checkpoint, and updates the partition afterward. This
//! module is pure: it uses no clock, randomness or I/O.

use std::time::Duration;

use bytes::Bytes;
use sojourn_model::session::Key;

use super::PartitionState;
use super::deltas::{Base, Entries};
use super::metadata::Metadata;

/// The changed records and encoded metadata of one partition, which a checkpoint writes in a single batch.
#[derive(Debug)]
pub(in crate::engine) struct Snapshot {
    pub(in crate::engine) records: Vec<Taken>,
    pub(in crate::engine) metadata: Vec<u8>,
}

/// A changed record in a checkpoint snapshot.
#[derive(Debug)]
pub(in crate::engine) struct Taken {
    pub(in crate::engine) key: Key,
    /// The encoded record, or `None` if the record was removed.
    pub(in crate::engine) state: Option<Bytes>,
    /// How the record differs from its full copy in the store. It is `None` if the store has no large copy of
    /// the record.
    pub(in crate::engine) base: Option<Base>,
}

impl PartitionState {
    /// Starts a checkpoint and returns the data to write. Returns `None` if nothing has changed, a checkpoint
    /// is already in progress, or the partition is being cleaned up after a release.
    pub(in crate::engine) fn start_checkpoint(
        &mut self,
        now: Duration,
        base_bytes_min: usize,
    ) -> Option<Snapshot> {
        let is_under_way = !self.flushing.is_empty() || self.flushing_block.is_some();
        if !self.metadata_changed || is_under_way || self.leftovers.is_some() {
            return None;
        }
        self.metadata_changed = false;
        self.flushing = std::mem::take(&mut self.dirty);
        self.flushing.sort_unstable();
        if sojourn_model::injected_bug!(CheckpointAheadOfRecords) {
            self.dirty.extend(self.flushing.pop());
        }
        self.dirty_bytes = 0;
        let digest = self.digest();
        self.flushing_block = self.first_block.take();
        let (slots, deltas) = (&mut self.slots, &mut self.deltas);
        let take = |key: &Key| {
            let state = slots.get_mut(key).and_then(|slot| {
                // The slot stays pinned until `finish_checkpoint`, because the store still has the old state.
                slot.dirty = false;
                slot.state.clone()
            });
            let is_large = state.as_ref().is_some_and(|state| state.len() >= base_bytes_min);
            Taken { key: *key, base: deltas.taken(*key, is_large), state }
        };
        let records = self.flushing.iter().map(take).collect();
        let is_recounted = self.recount.is_some();
        let metadata =
            Metadata::encode(&self.vectors, digest, is_recounted, &self.partial, &self.ahead_of_log, now);
        Some(Snapshot { records, metadata })
    }

    /// Finishes a checkpoint that was written to the store, and unpins the records that have not changed
    /// again. `deltas` lists the records that were written as deltas.
    pub(in crate::engine) fn finish_checkpoint(&mut self, deltas: Vec<(Key, Entries)>) {
        self.flushing_block = None;
        for (key, entries) in deltas {
            self.deltas.written(&key, entries);
        }
        for key in std::mem::take(&mut self.flushing) {
            let Some(slot) = self.slots.get_mut(&key).filter(|slot| !slot.dirty) else { continue };
            slot.pinned = false;
            // Round-trip through `Vec` to free the reference count that `Bytes` allocated when the checkpoint
            // cloned the state.
            if let Some(state) = slot.state.take_if(|state| state.is_unique()) {
                slot.state = Some(Vec::from(state).into());
            }
            if slot.state.is_none() {
                self.drop_slot(&key);
            }
        }
    }

    /// Clears the unlogged mark of each record that the synced checkpoint made durable. Records that have
    /// changed again keep the mark.
    pub(in crate::engine) fn checkpoint_synced(&mut self) {
        self.unlogged.retain(|key| self.slots.get_mut(key).is_some_and(|slot| slot.dirty));
    }

    /// Returns the oldest log block that crash recovery would need for this partition.
    pub(in crate::engine) fn needed_block(&self) -> Option<u64> {
        self.flushing_block.or(self.first_block)
    }
}

#[cfg(test)]
mod tests {
    use sojourn_model::session::Partition;

    use super::super::{Changed, KeyRange, Window};
    use super::*;

    #[test]
    fn a_record_that_changes_during_a_checkpoint_waits_for_the_next_one() {
        let mut partition =
            PartitionState::new(KeyRange::of(Partition(0), 1), Metadata::default(), Window::new(1, 1));
        let write = |partition: &mut PartitionState, key, state: &'static str| {
            let held = partition.cached(&key).cloned();
            partition.replace(key, held.as_ref(), Some(state.into()), false, Changed::More);
            partition.not_logged(key);
        };
        let start = |partition: &mut PartitionState| {
            let snapshot = partition.start_checkpoint(Duration::ZERO, usize::MAX).unwrap();
            Vec::from_iter(snapshot.records.iter().map(|taken| taken.key))
        };
        let (calm, busy) = (Key([1; 16]), Key([2; 16]));
        [busy, calm, busy].into_iter().for_each(|key| write(&mut partition, key, "old"));
        assert_eq!(start(&mut partition), [calm, busy]);
        write(&mut partition, busy, "new");
        partition.finish_checkpoint(Vec::new());
        partition.checkpoint_synced();
        for _ in 0..8 {
            partition.evict();
        }
        assert_eq!(Vec::from_iter(partition.cached_after(None)), [(busy, Some("new".into()))]);
        assert!(partition.is_unlogged(&busy) && !partition.is_unlogged(&calm));
        assert_eq!(start(&mut partition), [busy]);
    }
}
