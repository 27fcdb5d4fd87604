//! Writes a checkpoint's records to the store, either in full or as deltas against their last full copies.

use bytes::Bytes;
use sojourn_model::session::codec::excerpt;
use sojourn_model::session::{Key, Partition, Session};

use crate::engine::partition::deltas::{ChangeScope, DeltaState, FieldNames};
use crate::engine::partition::{CheckpointSnapshot, DirtyRecord};
use crate::engine::shared::Shared;
use crate::store::keys::{PartitionKey, RecordKey, StoreKey};
use crate::store::{Batch, StoreError, Tree};

/// The records for which a checkpoint wrote only the changed fields (a delta) instead of the whole record.
pub(super) struct WrittenDeltas {
    /// The key of each record, and the names of the changed fields that were written for it.
    pub(super) records: Vec<(Key, FieldNames)>,
    /// False if merging a delta into the record's full copy in the store did not reproduce the current
    /// record. This is checked only if `verify_excerpts` is set.
    pub(super) is_consistent: bool,
}

impl Shared {
    /// Writes a partition's changed records and metadata to the store in one batch. Returns the records for
    /// which only the changed fields (a delta) were written. Blocks on disk I/O.
    pub(super) fn write_snapshot(
        &self,
        partition: Partition,
        snapshot: CheckpointSnapshot,
    ) -> Result<WrittenDeltas, StoreError> {
        let mut batch = Batch::default();
        let mut records = Vec::new();
        let mut is_consistent = true;
        for DirtyRecord { key, state, delta_state } in snapshot.records {
            let store_key = RecordKey { partition, key }.encode();
            let delta = state
                .as_ref()
                .zip(delta_state.as_ref())
                .and_then(|(state, delta_state)| self.encode_delta(state, delta_state));
            if let Some((delta, entries)) = delta {
                is_consistent &= !self.config.verify_excerpts
                    || self.delta_reproduces_state(&store_key, &delta, state.as_ref());
                batch.put(Tree::Deltas, store_key, delta);
                records.push((key, entries));
                continue;
            }
            // Remove the old delta in the same batch. Otherwise, a later read would merge it into the new
            // full copy.
            if delta_state.is_some_and(|delta_state| delta_state.has_delta) {
                batch.remove(Tree::Deltas, store_key.clone());
            }
            match state {
                Some(state) => batch.put(Tree::Records, store_key, state),
                None => batch.remove(Tree::Records, store_key),
            }
        }
        batch.put(Tree::Partitions, PartitionKey(partition).encode(), snapshot.metadata);
        self.store.apply(batch)?;
        Ok(WrittenDeltas { records, is_consistent })
    }

    /// Returns whether merging `delta` into the stored record reproduces `state`.
    fn delta_reproduces_state(&self, store_key: &[u8], delta: &Bytes, state: Option<&Bytes>) -> bool {
        // A failed read says nothing about the delta, so it does not count as a mismatch.
        let Ok(Some(base)) = self.store.get(Tree::Records, store_key) else { return true };
        let merged = Session::merged([&Bytes::from(base), delta], &self.decode_limits);
        merged.ok().flatten().map(|session| session.encode()).as_ref() == state
    }

    /// Encodes the changed fields of a large record as a delta, which is stored next to the record's last
    /// full copy. Returns `None` if the record should be written in full, because a delta cannot express the
    /// change or would save too little space.
    fn encode_delta(&self, state: &Bytes, base: &DeltaState) -> Option<(Bytes, FieldNames)> {
        let ChangeScope::Fields(entries) = &base.change_scope else { return None };
        if state.len() < self.config.base_bytes_min {
            return None;
        }
        // Decoding is not expected to fail, because the record was validated when it entered memory.
        let delta =
            excerpt::extract_fragment(state, &entries.to_parts(), &self.decode_limits).ok()??.encode();
        (delta.len() * 100 <= state.len() * self.config.delta_percent_max).then(|| (delta, entries.clone()))
    }
}
