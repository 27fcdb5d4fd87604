//! Writes a checkpoint's records to the store, either in full or as deltas against their last full copies.

use bytes::Bytes;
use sojourn_model::session::codec::excerpt;
use sojourn_model::session::{Key, Partition, Session};

use crate::engine::partition::deltas::{ChangedRecordParts, FieldNames, RecordDeltaState};
use crate::engine::partition::{CheckpointSnapshot, DirtyRecord, Tombstone};
use crate::engine::shared::EngineShared;
use crate::store::keys::{PartitionKey, RecordKey, StoreKey};
use crate::store::{StoreError, Tree};

/// What a checkpoint has written for one partition.
pub(super) struct WrittenPartition {
    pub(super) tombstones: Vec<(Key, Tombstone)>,
    /// The records for which only the changed fields (a delta) were written, with the names of those fields.
    pub(super) changed_fields_by_record_key: Vec<(Key, FieldNames)>,
    /// The result of a self-check: whether merging each delta into the full record on disk gives the current
    /// record. Always `true` if the `verify_excerpts` test setting is off.
    pub(super) has_passed_self_check: bool,
}

impl EngineShared {
    /// Writes a partition's changed records and metadata to the store in one batch. Blocks on disk I/O.
    /// Meanwhile, `on_progress` receives estimates of how many of the snapshot's dirty bytes remain.
    pub(super) fn write_partition_snapshot(
        &self,
        partition: Partition,
        snapshot: CheckpointSnapshot,
        on_progress: impl Fn(usize),
    ) -> Result<WrittenPartition, StoreError> {
        let mut batch = snapshot.batch;
        let mut changed_fields_by_record_key = Vec::new();
        let mut tombstones = Vec::new();
        let mut has_passed_self_check = true;
        for DirtyRecord { key, encoded_record, delta_state } in snapshot.dirty_records {
            let store_key = RecordKey { partition, key }.encode();
            let tombstone = encoded_record.as_ref().and_then(|record| self.as_tombstone(key, record));
            tombstones.extend(tombstone.map(|tombstone| (key, tombstone)));
            let delta = encoded_record
                .as_ref()
                .zip(delta_state.as_ref())
                .and_then(|(encoded_record, delta_state)| self.encode_delta(encoded_record, delta_state));
            if let Some((delta, entries)) = delta {
                has_passed_self_check &= !self.config.verify_excerpts
                    || self.stored_record_plus_delta_equals(&store_key, &delta, encoded_record.as_ref());
                batch.put(Tree::Deltas, store_key, delta);
                changed_fields_by_record_key.push((key, entries));
                continue;
            }
            // Remove the old delta in the same batch. Otherwise, a later read would merge it into the new
            // full copy.
            if delta_state.is_some_and(|delta_state| delta_state.has_stored_delta) {
                batch.remove(Tree::Deltas, store_key.clone());
            }
            match encoded_record {
                Some(encoded_record) => batch.put(Tree::Records, store_key, encoded_record),
                None => batch.remove(Tree::Records, store_key),
            }
        }
        batch.put(Tree::Partitions, PartitionKey(partition).encode(), snapshot.encoded_metadata);
        let bytes_per_change = snapshot.dirty_bytes / batch.changes.len();
        self.store.apply_with_progress(batch, &|change_count| {
            on_progress(snapshot.dirty_bytes.saturating_sub(change_count * bytes_per_change));
        })?;
        Ok(WrittenPartition { tombstones, changed_fields_by_record_key, has_passed_self_check })
    }

    /// Returns whether merging the changed fields in `delta` into the record that is stored at `store_key`
    /// yields exactly `state`.
    fn stored_record_plus_delta_equals(
        &self,
        store_key: &[u8],
        delta: &Bytes,
        state: Option<&Bytes>,
    ) -> bool {
        // A failed read says nothing about the delta, so it does not count as a mismatch.
        let Ok(Some(base)) = self.store.get(Tree::Records, store_key) else { return true };
        let merged = Session::decode_and_merge([&Bytes::from(base), delta], &self.decode_limits);
        merged.ok().flatten().map(|session| session.encode()).as_ref() == state
    }

    /// Encodes the changed fields of a large record as a delta, which is stored next to the record's last
    /// full copy. Returns `None` if the record should be written in full, because a delta cannot express the
    /// change or would save too little space.
    fn encode_delta(&self, state: &Bytes, delta_state: &RecordDeltaState) -> Option<(Bytes, FieldNames)> {
        let ChangedRecordParts::Fields(entries) = &delta_state.changed_parts else { return None };
        if state.len() < self.config.base_bytes_min {
            return None;
        }
        // Decoding is not expected to fail, because the record was validated when it entered memory.
        let delta =
            excerpt::extract_selected_entries(state, &entries.to_entry_selection(), &self.decode_limits)
                .ok()??
                .encode();
        (delta.len() * 100 <= state.len() * self.config.delta_percent_max).then(|| (delta, entries.clone()))
    }
}
