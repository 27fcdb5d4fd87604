//! Keeps the records that were displaced by a write that overtook the creation of its generation, until that arrives.
//!
//! A checkpoint stores each one together with the partial record that replaced it, and a log replay finds the later ones.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use sojourn_model::session::Key;

use crate::engine::disk::salvage::scan_tolerating_corruption;
use crate::store::keys::RECORDS_UNCHANGED_KEY;
use crate::store::{Batch, Store, StoreError, Tree};

const DISPLACED_BYTES_MAX: usize = 16 << 20;
/// Sorts after the keys of all partitions, so that a scan for those does not reach these.
const STORE_KEY_PREFIX: [u8; 3] = [0xff, 0xff, 1];
const STORE_KEY_END: [u8; 3] = [0xff, 0xff, 2];

#[derive(Default)]
pub(in crate::engine) struct DisplacedRecords {
    records: BTreeMap<Key, Bytes>,
    stored_keys: BTreeSet<Key>,
    bytes: usize,
    pub(super) abandoned_count: u64,
}

fn store_key(key: Key) -> Vec<u8> {
    [&STORE_KEY_PREFIX[..], &key.0].concat()
}

impl DisplacedRecords {
    pub(in crate::engine) fn load(store: &dyn Store) -> Result<Self, StoreError> {
        let mut displaced = Self::default();
        let range = (&STORE_KEY_PREFIX[..], &STORE_KEY_END[..]);
        let key_bytes = STORE_KEY_PREFIX.len() + size_of::<Key>();
        for (store_key, record) in
            scan_tolerating_corruption(store, Tree::Partitions, range, key_bytes, usize::MAX)?
        {
            let key = store_key.last_chunk().copied().map(Key);
            displaced.stored_keys.extend(key);
            match key.zip(record) {
                Some((key, record)) => displaced.insert(key, record.into()),
                None => displaced.abandoned_count += 1,
            }
        }
        Ok(displaced)
    }

    pub(super) fn insert(&mut self, key: Key, record: Bytes) {
        self.take(&key);
        self.bytes += record.len();
        while self.bytes > DISPLACED_BYTES_MAX
            && let Some((_, evicted)) = self.records.pop_first()
        {
            self.bytes -= evicted.len();
            self.abandoned_count += 1;
        }
        self.records.insert(key, record);
    }

    pub(super) fn take(&mut self, key: &Key) -> Option<Bytes> {
        self.records.remove(key).inspect(|record| self.bytes -= record.len())
    }

    /// Returns the changes that the store needs for these keys. The caller must apply them.
    pub(in crate::engine) fn checkpoint(&mut self, keys: impl IntoIterator<Item = Key>) -> Batch {
        let mut batch = Batch::default();
        // The caller holds the partition's lock, and may have a million keys.
        if self.records.is_empty() && self.stored_keys.is_empty() {
            return batch;
        }
        for key in keys {
            if let Some(record) = self.records.get(&key) {
                self.stored_keys.insert(key);
                batch.put(Tree::Partitions, store_key(key), record.clone());
            } else if self.stored_keys.remove(&key) {
                batch.remove(Tree::Partitions, store_key(key));
            }
        }
        batch
    }

    /// Drops the matching records, and returns the changes that the store needs. The caller must apply them.
    pub(in crate::engine) fn remove_matching(&mut self, matches: impl Fn(&Key) -> bool) -> Batch {
        let keys: BTreeSet<Key> =
            self.records.keys().chain(&self.stored_keys).copied().filter(matches).collect();
        keys.iter().for_each(|key| drop(self.take(key)));
        self.checkpoint(keys)
    }

    /// Deletes the stored records that no partial record waits for.
    pub(in crate::engine) fn delete_orphans(
        &mut self,
        partial_keys: &BTreeSet<Key>,
        store: &dyn Store,
    ) -> Result<(), StoreError> {
        let orphans = &self.stored_keys - partial_keys;
        if orphans.is_empty() {
            return Ok(());
        }
        let mut batch = self.remove_matching(|key| orphans.contains(key));
        batch.remove(Tree::Meta, RECORDS_UNCHANGED_KEY);
        store.apply(batch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_beyond_the_limit_are_dropped_and_counted() {
        let record = Bytes::from(vec![0; DISPLACED_BYTES_MAX / 2]);
        let mut displaced = DisplacedRecords::default();
        for number in [1, 2, 2, 3] {
            displaced.insert(Key([number; 16]), record.clone());
        }
        assert_eq!((displaced.bytes, displaced.abandoned_count), (DISPLACED_BYTES_MAX, 1));
    }
}
