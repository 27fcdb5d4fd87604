//! Reads the records of a partition in key order, from memory and from the store.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use sojourn_model::session::{Key, Partition};

use crate::engine::Engine;
use crate::engine::disk::salvage;
use crate::engine::error::EngineError;
use crate::engine::partition::{Loaded, PartitionState, Stored};
use crate::engine::shared::{Shared, no_partition};
use crate::store::keys::{RecordKey, StoreKey};
use crate::store::{StoreError, Tree};

/// Records in key order.
type Page = Vec<(Key, Bytes)>;

/// What the store has of a page.
#[derive(Default)]
struct StoredPage {
    records: Page,
    corrupt: Vec<Key>,
    /// The last key that was looked at; none at the end of the partition.
    end: Option<Key>,
}

impl Engine {
    /// Records of a partition after a key, ascending by key; fewer than `items_max` only at the
    /// end.
    ///
    /// # Errors
    /// [`EngineError::Store`] if the disk fails.
    pub async fn scan(
        &self,
        partition: Partition,
        after: Option<Key>,
        items_max: usize,
    ) -> Result<Vec<(Key, Bytes)>, EngineError> {
        self.shared.scan(partition, after, items_max).await
    }
}

impl Shared {
    pub(in crate::engine) async fn scan(
        self: &Arc<Self>,
        partition: Partition,
        after: Option<Key>,
        items_max: usize,
    ) -> Result<Page, EngineError> {
        let mut records = Vec::new();
        let mut from = after;
        loop {
            let page = self.page(partition, from, items_max, |_, _, _| {});
            let (page, end) = page.await?;
            records.extend(page);
            // A page may be short because records in it were removed.
            let Some(end) = end.filter(|_| records.len() < items_max) else { break };
            from = Some(end);
        }
        records.truncate(items_max);
        Ok(records)
    }

    /// One page: all records after a key, up to and including the returned end key; without an end
    /// key, up to the end of the partition. It has at most `items_max` records of the store and as
    /// many of memory. `use_page` is called with it under the partition's
    /// lock, when no record of the page can change.
    pub(in crate::engine) async fn page(
        self: &Arc<Self>,
        partition: Partition,
        after: Option<Key>,
        items_max: usize,
        use_page: impl Fn(&mut PartitionState, &[(Key, Bytes)], &Option<Key>) + Send,
    ) -> Result<(Page, Option<Key>), EngineError> {
        let cell = self.cell(partition).ok_or_else(|| no_partition(partition))?;
        loop {
            let (is_cold, evictions) = {
                let state = cell.state.lock();
                (state.is_cold(), state.evictions())
            };
            let StoredPage { records, corrupt, end } = if is_cold {
                self.on_disk(move |shared| shared.stored_page(partition, after, items_max)).await?
            } else {
                StoredPage::default()
            };
            let mut found: BTreeMap<Key, Option<Bytes>> =
                records.into_iter().map(|(key, state)| (key, Some(state))).collect();
            let page = self.with(cell, |state| {
                // A record that was changed, checkpointed and evicted since the store was read is
                // newer in the store than in this page, and memory does not say so. Read the page
                // again.
                if state.may_be_evicted(after, end, evictions) {
                    return None;
                }
                // Quarantines corrupt records now. If no peer holds such a record any more, nobody
                // asks for it, and it would be counted for ever.
                for key in corrupt {
                    let loaded = Loaded { key, stored: Stored::Corrupt, evictions };
                    state.look_up(&key, Some(&loaded));
                }
                let cached = state.cached_after(after);
                let cached = cached.take_while(|(key, _)| end.is_none_or(|end| *key <= end));
                // Memory may hold far more than a page, and all calls of the partition wait meanwhile.
                let cached: Vec<_> = cached.take(items_max).collect();
                let end =
                    cached.last().filter(|_| cached.len() >= items_max).map_or(end, |(key, _)| Some(*key));
                found.extend(cached);
                found.retain(|key, _| end.is_none_or(|end| *key <= end));
                let live: Vec<_> = found.into_iter().filter_map(|(key, state)| Some((key, state?))).collect();
                use_page(state, &live, &end);
                Some((live, end))
            });
            if let Some(page) = page {
                return Ok(page);
            }
        }
    }

    /// The next records in the store. Waits for the disk.
    fn stored_page(
        &self,
        partition: Partition,
        after: Option<Key>,
        items_max: usize,
    ) -> Result<StoredPage, StoreError> {
        let range = RecordKey::range(partition, after);
        let found = salvage::scan(
            &*self.store,
            Tree::Records,
            (&range.from, &range.to),
            RecordKey::BYTES,
            items_max,
        )?;
        let is_full = found.iter().filter(|(_, state)| state.is_some()).count() >= items_max;
        let last = found.last().filter(|_| is_full).map(|(place, _)| RecordKey::decode(place)).transpose()?;
        let (mut records, mut corrupt) = (Vec::with_capacity(found.len()), Vec::new());
        for (place, state) in found {
            let key = RecordKey::decode(&place)?.key;
            let stored = match state {
                // Nothing lies beside a small one.
                Some(state) if state.len() < self.config.base_bytes_min => Stored::Record(state.into(), None),
                Some(state) => self.scanned_record(key, state.into())?,
                // Reading the record by itself reports the damage, and has the record fetched from
                // peers.
                None => self.stored_record(key)?,
            };
            match stored {
                Stored::Record(state, _) => records.push((key, state)),
                Stored::Corrupt => corrupt.push(key),
                Stored::Nothing => {}
            }
        }
        Ok(StoredPage { records, corrupt, end: last.map(|last| last.key) })
    }
}
