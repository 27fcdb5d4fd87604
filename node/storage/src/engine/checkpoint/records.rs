//! Writes a checkpoint's records to the store, either in full or as deltas against their last full copies.

use bytes::Bytes;
use sojourn_model::session::codec::excerpt;
use sojourn_model::session::{Key, Partition, Session};

use crate::engine::partition::deltas::{Base, Changed, Entries};
use crate::engine::partition::{Snapshot, Taken};
use crate::engine::shared::Shared;
use crate::store::keys::{PartitionKey, RecordKey, StoreKey};
use crate::store::{Batch, StoreError, Tree};

/// The records that a checkpoint wrote as deltas instead of in full.
pub(super) struct Deltas {
    /// The key of each record, and the names of the fields in its delta.
    pub(super) written: Vec<(Key, Entries)>,
    /// False if merging a delta into its stored base did not reproduce the record. This is checked only if
    /// `verify_excerpts` is set.
    pub(super) is_right: bool,
}

impl Shared {
    /// Writes a partition's snapshot to the store in one batch, and returns the records that were written as
    /// deltas. Blocks on disk I/O.
    pub(super) fn write(&self, partition: Partition, snapshot: Snapshot) -> Result<Deltas, StoreError> {
        let (mut batch, mut written, mut is_right) = (Batch::default(), Vec::new(), true);
        for Taken { key, state, base } in snapshot.records {
            let place = RecordKey { partition, key }.encode();
            let delta = state.as_ref().zip(base.as_ref()).and_then(|(state, base)| self.delta(state, base));
            if let Some((delta, entries)) = delta {
                is_right &= !self.config.verify_excerpts || self.gives(&place, &delta, state.as_ref());
                batch.put(Tree::Deltas, place, delta);
                written.push((key, entries));
                continue;
            }
            // Remove the old delta in the same batch. Otherwise, a later read would merge it into the new
            // full copy.
            if base.is_some_and(|base| base.has_delta) {
                batch.remove(Tree::Deltas, place.clone());
            }
            match state {
                Some(state) => batch.put(Tree::Records, place, state),
                None => batch.remove(Tree::Records, place),
            }
        }
        batch.put(Tree::Partitions, PartitionKey(partition).encode(), snapshot.metadata);
        self.store.apply(batch)?;
        Ok(Deltas { written, is_right })
    }

    /// Returns whether merging `delta` into the stored record reproduces `state`.
    fn gives(&self, place: &[u8], delta: &Bytes, state: Option<&Bytes>) -> bool {
        // A failed read says nothing about the delta, so it does not count as a mismatch.
        let Ok(Some(base)) = self.store.get(Tree::Records, place) else { return true };
        let merged = Session::merged([&Bytes::from(base), delta], &self.decode);
        merged.ok().flatten().map(|session| session.encode()).as_ref() == state
    }

    /// Encodes the changed fields of a large record as a delta. Returns `None` if the record should be
    /// written in full, because a delta cannot express the change or would save too little space.
    fn delta(&self, state: &Bytes, base: &Base) -> Option<(Bytes, Entries)> {
        let Changed::Entries(entries) = &base.changed else { return None };
        if state.len() < self.config.base_bytes_min {
            return None;
        }
        // Decoding is not expected to fail, because the record was validated when it entered memory.
        let delta = excerpt::fragment(state, &entries.parts(), &self.decode).ok()??.encode();
        (delta.len() * 100 <= state.len() * self.config.delta_percent_max).then(|| (delta, entries.clone()))
    }
}
