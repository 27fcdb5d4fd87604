//! Writes a checkpoint's records to the store, either in full or as deltas against their last full copies.

use std::cell::RefCell;
use std::collections::VecDeque;

use bytes::Bytes;
use sojourn_model::session::codec::excerpt;
use sojourn_model::session::{Partition, Session};

use crate::engine::partition::deltas::FieldNames;
use crate::engine::partition::{
    CACHE_SLOT_OVERHEAD_BYTES, CheckpointSnapshot, DirtyRecord, PartitionState, WrittenRecord,
};
use crate::engine::shared::EngineShared;
use crate::store::keys::{PartitionKey, RecordKey, StoreKey};
use crate::store::{Batch, ENCRYPTION_OVERHEAD_BYTES, StoreError, Tree};

/// Records are copied, written and unpinned in parts of this size. One partition has all users' records, so it can
/// make up most of the cache.
const PART_BYTES: usize = 128 << 10;

impl EngineShared {
    /// Writes a partition's changed records and metadata atomically. Blocks on disk I/O. After each part,
    /// `on_progress` receives how many of the snapshot's dirty bytes remain.
    ///
    /// Returns whether every delta has passed the self-check that `verify_excerpts` enables.
    pub(super) fn write_partition_snapshot(
        &self,
        partition: Partition,
        mut snapshot: CheckpointSnapshot,
        on_progress: impl Fn(usize),
    ) -> Result<bool, StoreError> {
        let Some(cell) = self.partition_cell(partition) else { return Ok(true) };
        if !snapshot.dirty_records.is_empty() {
            self.require_database_purge()?;
        }
        snapshot.batch.put(Tree::Partitions, PartitionKey(partition).encode(), snapshot.encoded_metadata);
        snapshot.dirty_records.sort_unstable_by_key(|record| record.key);
        let mut records = snapshot.dirty_records.into_iter();
        let mut are_deltas_correct = true;
        let unconfirmed_parts = RefCell::new(VecDeque::new());
        let parts = std::iter::from_fn(|| {
            let mut batch = Batch::default();
            let mut written = Vec::new();
            let mut bytes = 0;
            while bytes < PART_BYTES
                && let Some(record) = records.next()
            {
                bytes += CACHE_SLOT_OVERHEAD_BYTES + record.encoded_record.as_ref().map_or(0, Bytes::len);
                written.push(self.add_record(&mut batch, partition, record, &mut are_deltas_correct));
            }
            unconfirmed_parts.borrow_mut().push_back((written, bytes));
            (bytes > 0).then_some(batch)
        });
        self.store.apply_in_parts(&mut parts.chain([snapshot.batch]).map(Ok), &mut || {
            let (written, bytes) = unconfirmed_parts.borrow_mut().pop_front().unwrap_or_default();
            self.with_partition_lock(cell, |state| {
                written.into_iter().for_each(|it| state.on_record_written(it))
            });
            snapshot.dirty_bytes = snapshot.dirty_bytes.saturating_sub(bytes);
            on_progress(snapshot.dirty_bytes);
        })?;
        self.with_partition_lock(cell, PartitionState::finish_checkpoint);
        Ok(are_deltas_correct)
    }

    fn add_record(
        &self,
        batch: &mut Batch,
        partition: Partition,
        DirtyRecord { key, encoded_record, allows_delta, delta_fields }: DirtyRecord,
        are_deltas_correct: &mut bool,
    ) -> WrittenRecord {
        let store_key = RecordKey { partition, key }.encode();
        if let Some(record) = encoded_record.as_ref().filter(|_| allows_delta)
            && let Some(delta) =
                self.encode_delta(record, delta_fields.as_deref().unwrap_or(&FieldNames::default()))
        {
            *are_deltas_correct &= !self.config.verify_excerpts
                || self.stored_record_plus_delta_equals(&store_key, &delta, record);
            batch.put(Tree::Deltas, store_key, copy_for_encryption(&delta));
            return WrittenRecord { key, delta_fields, is_tombstone: self.is_vacant(key, record) };
        }
        // A later read would merge an old delta into the new full copy. Removing an absent key writes nothing.
        batch.remove(Tree::Deltas, store_key.clone());
        batch.changes.push((Tree::Records, store_key, encoded_record.as_deref().map(copy_for_encryption)));
        let is_tombstone = encoded_record.is_some_and(|it| self.is_rarely_read(key, &it));
        WrittenRecord { key, delta_fields: None, is_tombstone }
    }

    fn stored_record_plus_delta_equals(&self, store_key: &[u8], delta: &Bytes, record: &Bytes) -> bool {
        // A failed read says nothing about the delta, so it does not count as a mismatch.
        let Ok(Some(base)) = self.store.get(Tree::Records, store_key) else { return true };
        let merged = Session::decode_and_merge([&Bytes::from(base), delta], &self.decode_limits);
        merged.ok().flatten().is_some_and(|session| session.encode() == record)
    }

    /// Encodes `fields`, the idle timeout and the time of last use. Returns `None` if that would save too little space.
    fn encode_delta(&self, record: &Bytes, fields: &FieldNames) -> Option<Bytes> {
        // Decoding is not expected to fail, because the record was validated when it entered memory.
        let delta =
            excerpt::extract_selected_entries(record, &fields.to_entry_selection(), &self.decode_limits);
        let delta = delta.ok()??.encode();
        (delta.len() * 100 <= record.len() * self.config.delta_percent_max).then_some(delta)
    }
}

fn copy_for_encryption(value: &[u8]) -> Vec<u8> {
    let mut copy = Vec::with_capacity(value.len() + ENCRYPTION_OVERHEAD_BYTES);
    copy.extend_from_slice(value);
    copy
}
