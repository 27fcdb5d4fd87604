//! How a checkpoint puts records into the store: whole, or as what has changed since the store took them whole.

use bytes::Bytes;
use sojourn_model::session::codec::excerpt;
use sojourn_model::session::{Key, Partition, Session};

use crate::engine::partition::deltas::{Base, Changed, Entries};
use crate::engine::partition::{Snapshot, Taken};
use crate::engine::shared::Shared;
use crate::store::keys::{PartitionKey, RecordKey, StoreKey};
use crate::store::{Batch, StoreError, Tree};

/// The records of which a checkpoint has written a delta, not all.
pub(super) struct Deltas {
    pub(super) written: Vec<(Key, Entries)>,
    /// False if one of these records could not be read as it is. Only asked with `verify_excerpts`.
    pub(super) is_right: bool,
}

impl Shared {
    /// Writes what a checkpoint takes of a partition, and tells of which records it wrote a delta. Waits for the disk.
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

    /// Whether the store's record and a delta give the state.
    fn gives(&self, place: &[u8], delta: &Bytes, state: Option<&Bytes>) -> bool {
        // A disk that fails tells nothing about it.
        let Ok(Some(base)) = self.store.get(Tree::Records, place) else { return true };
        let merged = Session::merged([&Bytes::from(base), delta], &self.decode);
        merged.ok().flatten().map(|session| session.encode()).as_ref() == state
    }

    /// What has changed in a large record. None if it is to be written whole: more than entries has changed, or so many of
    /// them that little would be saved.
    fn delta(&self, state: &Bytes, base: &Base) -> Option<(Bytes, Entries)> {
        let Changed::Entries(entries) = &base.changed else { return None };
        if state.len() < self.config.base_bytes_min {
            return None;
        }
        // The record was checked when it came into memory.
        let delta = excerpt::fragment(state, &entries.parts(), &self.decode).ok()??.encode();
        (delta.len() * 100 <= state.len() * self.config.delta_percent_max).then(|| (delta, entries.clone()))
    }
}
