//! Scans a partition's records in key order, combining the cache and the store.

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

/// Keys and their encoded states, in key order.
type Page = Vec<(Key, Bytes)>;

/// One page of records as read from the store, before the cached records are merged in.
#[derive(Default)]
struct StoredPage {
    records: Page,
    corrupt: Vec<Key>,
    /// The last key that was scanned, or `None` if the scan reached the end of the partition.
    end: Option<Key>,
}

impl Engine {
    /// Returns up to `items_max` of a partition's records that follow the key `after`, in key order. Returns
    /// fewer only at the end of the partition.
    ///
    /// # Errors
    /// Returns [`EngineError::Store`] if the disk fails.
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
            // A short page does not mean the end of the partition, because some of its records may have been
            // deleted.
            let Some(end) = end.filter(|_| records.len() < items_max) else { break };
            from = Some(end);
        }
        records.truncate(items_max);
        Ok(records)
    }

    /// Reads one page of the records that follow `after`. Returns them with the last key that the page
    /// covers, or with `None` if the page reaches the end of the partition.
    ///
    /// The page has at most `items_max` records from the store, and at most as many from the cache.
    /// `use_page` is called with the page under the partition's lock, so no record can change during that
    /// call.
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
                // Read the page again if a record in its range may have been evicted since the store read.
                // That record could have been changed and checkpointed, which would make this page stale.
                if state.may_be_evicted(after, end, evictions) {
                    return None;
                }
                // Quarantine corrupt records now. If no peer still has such a record, nothing would ever read
                // it, and it would stay in the record count permanently.
                for key in corrupt {
                    let loaded = Loaded { key, stored: Stored::Corrupt, evictions };
                    state.look_up(&key, Some(&loaded));
                }
                let cached = state.cached_after(after);
                let cached = cached.take_while(|(key, _)| end.is_none_or(|end| *key <= end));
                // Limit the work under the lock. The cache may have far more than a page, and all requests to
                // the partition wait for this lock.
                let cached: Vec<_> = cached.take(items_max).collect();
                // If the cached records fill the page, end it at the last of them, so that no later cached
                // record is skipped.
                let end =
                    cached.last().filter(|_| cached.len() >= items_max).map_or(end, |(key, _)| Some(*key));
                // Cached states override stored ones. A cached `None` is a deletion, and hides the stored
                // record.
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

    /// Reads the next page of records from the store, blocking on disk I/O.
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
                // A small record never has a delta, so skip that read.
                Some(state) if state.len() < self.config.base_bytes_min => Stored::Record(state.into(), None),
                Some(state) => self.scanned_record(key, state.into())?,
                // The value is unreadable. Reading the record individually reports the corruption, so that it
                // is fetched from peers.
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
