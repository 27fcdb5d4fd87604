//! Takes a snapshot of a partition's changes for a checkpoint, and updates the partition afterward.
//!
//! A snapshot is collected in steps, between which requests run. It still shows one moment, because a write first adds
//! the state that it replaces.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use sojourn_model::session::Key;

use super::PartitionState;
use super::deltas::{ChangedRecordParts, FieldNames};
use super::key_stack::KeyStack;
use super::metadata::PartitionMetadata;
use crate::store::Batch;

/// The changed records and encoded metadata of one partition, which a checkpoint writes atomically.
#[derive(Debug)]
pub(in crate::engine) struct CheckpointSnapshot {
    pub(in crate::engine) dirty_records: Vec<DirtyRecord>,
    /// The memory that the changed records use, in bytes.
    pub(in crate::engine) dirty_bytes: usize,
    pub(in crate::engine) encoded_metadata: Vec<u8>,
    /// Further changes that must be atomic with the records.
    pub(in crate::engine) batch: Batch,
}

#[derive(Debug)]
pub(super) struct PartialSnapshot {
    collected: CheckpointSnapshot,
    remaining_keys: KeyStack,
    base_bytes_min: usize,
}

/// A changed record in a checkpoint snapshot.
#[derive(Debug)]
pub(in crate::engine) struct DirtyRecord {
    pub(in crate::engine) key: Key,
    /// The encoded record, or `None` if the record was removed.
    pub(in crate::engine) encoded_record: Option<Bytes>,
    /// Whether a delta can express how the record differs from its full copy in the store.
    pub(in crate::engine) allows_delta: bool,
    /// The fields that such a delta needs, if any. Few records have them, and a snapshot can have millions of records.
    pub(in crate::engine) delta_fields: Option<Box<FieldNames>>,
}

/// A record that a checkpoint has passed to the store.
pub(in crate::engine) struct WrittenRecord {
    pub(in crate::engine) key: Key,
    pub(in crate::engine) delta_fields: Option<Box<FieldNames>>,
    pub(in crate::engine) is_tombstone: bool,
}

impl PartitionState {
    /// Starts a checkpoint, unless nothing has changed, one is in progress, or the partition has moved to other nodes.
    /// `related_changes` receives the changed keys.
    pub(in crate::engine) fn start_checkpoint(
        &mut self,
        now: Duration,
        base_bytes_min: usize,
        related_changes: impl FnOnce(&KeyStack) -> Batch,
    ) {
        if !self.is_metadata_dirty || self.is_checkpoint_running || self.pending_disk_cleanup.is_some() {
            return;
        }
        self.is_metadata_dirty = false;
        self.is_checkpoint_running = true;
        self.checkpoint_parity = !self.checkpoint_parity;
        let mut remaining_keys = std::mem::take(&mut self.dirty_keys);
        if sojourn_model::injected_bug!(CheckpointAheadOfRecords) {
            remaining_keys.pop().into_iter().for_each(|key| self.dirty_keys.push(key));
        }
        self.unlogged_keys_being_checkpointed.append(&mut self.keys_with_unlogged_writes);
        self.oldest_block_being_checkpointed = self.oldest_block_needed_for_recovery();
        self.oldest_uncheckpointed_block = None;
        let digest = self.digest();
        let needs_digest_rebuild = self.digest_rebuild.is_some();
        let encoded_metadata = PartitionMetadata::encode(
            &self.received_dots,
            digest,
            needs_digest_rebuild,
            &self.incomplete_record_keys,
            &self.writes_received_ahead_of_log,
            &self.deleted_expiries,
            now,
        );
        let collected = CheckpointSnapshot {
            dirty_records: Vec::with_capacity(remaining_keys.len()),
            dirty_bytes: std::mem::take(&mut self.dirty_bytes),
            encoded_metadata,
            batch: related_changes(&remaining_keys),
        };
        self.partial_snapshot = Some(PartialSnapshot { collected, remaining_keys, base_bytes_min });
    }

    /// Collects records until `budget` is 0. Returns the snapshot once it is complete. There is none if the partition has
    /// been released since the start.
    pub(in crate::engine) fn collect_snapshot(&mut self, budget: &mut usize) -> Option<CheckpointSnapshot> {
        while *budget > 0 {
            let Some(key) = self.partial_snapshot.as_mut()?.remaining_keys.pop() else {
                return self.partial_snapshot.take().map(|snapshot| snapshot.collected);
            };
            self.add_to_snapshot_if_due(key);
            *budget -= 1;
        }
        None
    }

    /// Call this before changing a cached record or its tracked fields.
    pub(super) fn add_to_snapshot_if_due(&mut self, key: Key) {
        let Some(snapshot) = &mut self.partial_snapshot else { return };
        let Some(slot) = self.cache_slots.get_mut(&key) else { return };
        if !slot.is_dirty || slot.checkpoint_parity == self.checkpoint_parity {
            return;
        }
        // The slot stays pinned until `on_record_written`, because the store still has the old state.
        slot.is_dirty = false;
        let has_changed_content = std::mem::take(&mut slot.has_changed_content);
        let encoded_record = slot.encoded_record.clone();
        let is_large = encoded_record.as_ref().is_some_and(|record| record.len() >= snapshot.base_bytes_min);
        let (allows_delta, delta_fields) =
            match self.changed_field_tracker.take_tracked_changes_for_checkpoint(key, is_large) {
                None => (!has_changed_content, None),
                Some(ChangedRecordParts::Fields(fields)) if is_large => (true, Some(Box::new(fields))),
                Some(_) => (false, None),
            };
        snapshot.collected.dirty_records.push(DirtyRecord {
            key,
            encoded_record,
            allows_delta,
            delta_fields,
        });
    }

    /// Lets the cache evict a record that the store now returns, unless it has changed again. A tombstone is kept for
    /// months but rarely read, so it is evicted immediately.
    pub(in crate::engine) fn on_record_written(
        &mut self,
        WrittenRecord { key, delta_fields, is_tombstone }: WrittenRecord,
    ) {
        if let Some(fields) = delta_fields {
            self.changed_field_tracker.on_delta_written(&key, *fields);
        }
        let Some(slot) = self.cache_slots.get_mut(&key).filter(|slot| !slot.is_dirty) else { return };
        slot.is_pinned = false;
        if is_tombstone || slot.encoded_record.is_none() {
            self.evict_cached_record(&key);
        } else if let Some(state) = slot.encoded_record.take_if(|state| state.is_unique()) {
            // This frees the reference count that `Bytes` allocated when the checkpoint cloned the state.
            slot.encoded_record = Some(Vec::from(state).into());
        }
    }

    pub(in crate::engine) fn finish_checkpoint(&mut self) {
        self.is_checkpoint_running = false;
    }

    /// Records that the checkpoint has been synced to disk. Changes that were merged from a peer's copy have
    /// no log entry, so they become durable only now. Returns their keys, which can take long to free.
    pub(in crate::engine) fn on_checkpoint_synced(&mut self) -> BTreeSet<Key> {
        // If the sync fails, the log can still be truncated, and has the only copy of these writes.
        self.oldest_block_being_checkpointed = None;
        std::mem::take(&mut self.unlogged_keys_being_checkpointed)
    }

    /// Returns the oldest log block that crash recovery would need for this partition.
    pub(in crate::engine) fn oldest_block_needed_for_recovery(&self) -> Option<u64> {
        self.oldest_block_being_checkpointed.or(self.oldest_uncheckpointed_block)
    }
}

#[cfg(test)]
mod tests {
    use sojourn_model::session::Partition;

    use super::super::{IdempotencyCache, PartitionKeyRange};
    use super::*;

    #[test]
    fn record_changed_during_checkpoint_stays_dirty() {
        let mut partition = PartitionState::new(
            PartitionKeyRange::for_partition(Partition(0), 1),
            PartitionMetadata::default(),
            IdempotencyCache::new(1, 1),
        );
        let write = |partition: &mut PartitionState, key, state: &'static str| {
            let held = partition.cached_record(&key).cloned();
            partition.replace_record(
                key,
                held.as_ref(),
                Some(state.into()),
                false,
                ChangedRecordParts::WholeRecord,
            );
            partition.mark_record_has_unlogged_writes(key);
        };
        let start = |partition: &mut PartitionState| {
            partition.start_checkpoint(Duration::ZERO, usize::MAX, |_| Batch::default());
        };
        let collect = |partition: &mut PartitionState| {
            let records = partition.collect_snapshot(&mut 9).unwrap().dirty_records;
            Vec::from_iter(records.into_iter().map(|taken| (taken.key, taken.encoded_record.unwrap())))
        };
        let unchanged = Key([1; 16]);
        let rewritten = Key([2; 16]);
        [rewritten, unchanged, rewritten].into_iter().for_each(|key| write(&mut partition, key, "old"));
        partition.retain_block_until_checkpoint(7);
        start(&mut partition);
        assert!(partition.collect_snapshot(&mut 1).is_none());
        write(&mut partition, rewritten, "interim");
        write(&mut partition, rewritten, "new");
        assert_eq!(collect(&mut partition), [(unchanged, "old".into()), (rewritten, "old".into())]);
        for key in [unchanged, rewritten] {
            partition.on_record_written(WrittenRecord { key, delta_fields: None, is_tombstone: false });
        }
        partition.finish_checkpoint();
        assert_eq!(partition.oldest_block_needed_for_recovery(), Some(7));
        partition.on_checkpoint_synced();
        assert_eq!(partition.oldest_block_needed_for_recovery(), None);
        for _ in 0..8 {
            partition.free_bytes_by_evicting_one_record();
        }
        assert_eq!(Vec::from_iter(partition.cached_records_after(None)), [(rewritten, Some("new".into()))]);
        assert!(
            partition.record_has_unlogged_writes(&rewritten)
                && !partition.record_has_unlogged_writes(&unchanged)
        );
        start(&mut partition);
        assert_eq!(collect(&mut partition), [(rewritten, "new".into())]);
    }
}
