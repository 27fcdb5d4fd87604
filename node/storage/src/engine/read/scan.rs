//! Scans a partition's records in key order, combining the cache and the store.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use sojourn_model::session::{Key, Partition};

use crate::engine::Engine;
use crate::engine::disk::salvage;
use crate::engine::error::EngineError;
use crate::engine::partition::{DiskPagePlan, LoadedRecord, PartitionState, ScanScope, StoreReadOutcome};
use crate::engine::shared::{EngineShared, unknown_partition_error};
use crate::store::keys::{RecordKey, StoreKey};
use crate::store::{StoreError, Tree};

const RECORDS_PER_YIELD_MIN: usize = 16;

/// A page of record keys and their encoded states, in key order.
type RecordPage = Vec<(Key, Bytes)>;

/// One page of records as read from the store, before the cached records are merged in.
#[derive(Default)]
struct StoredRecordPage {
    records: RecordPage,
    corrupt_keys: Vec<Key>,
    /// The last key that was scanned, or `None` if the scan reached the end of the partition.
    last_scanned_key: Option<Key>,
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
        self.shared.scan_records(partition, ScanScope::AllRecords, after, items_max).await
    }

    /// Scans like [`Self::scan`], but may omit sessions that were revoked, or that expired no later than
    /// `expired_by_ms`. Their tombstones are usually only on disk, so this scan can avoid reading the disk.
    ///
    /// # Errors
    /// Returns [`EngineError::Store`] if the disk fails.
    pub async fn scan_without_cold_tombstones(
        &self,
        partition: Partition,
        expired_by_ms: u64,
        after: Option<Key>,
        items_max: usize,
    ) -> Result<Vec<(Key, Bytes)>, EngineError> {
        self.scan_expiring(partition, (expired_by_ms, u64::MAX), after, items_max).await
    }

    /// Unstable. Scans like [`Self::scan_without_cold_tombstones`], but may also omit sessions that expire after `until_ms`.
    ///
    /// # Errors
    /// Returns [`EngineError::Store`] if the disk fails.
    #[doc(hidden)]
    pub async fn scan_expiring(
        &self,
        partition: Partition,
        (after_ms, until_ms): (u64, u64),
        after: Option<Key>,
        items_max: usize,
    ) -> Result<Vec<(Key, Bytes)>, EngineError> {
        self.shared
            .scan_records(partition, ScanScope::Expiring { after_ms, until_ms }, after, items_max)
            .await
    }
}

impl EngineShared {
    pub(in crate::engine) async fn scan_records(
        self: &Arc<Self>,
        partition: Partition,
        scope: ScanScope,
        after: Option<Key>,
        items_max: usize,
    ) -> Result<RecordPage, EngineError> {
        let mut records = Vec::new();
        let mut cursor = after;
        loop {
            let page = self.read_record_page(partition, scope, cursor, items_max, |_, _, _| {});
            let (page, end) = page.await?;
            records.extend(page);
            // A short page does not mean the end of the partition, because some of its records may have been
            // deleted.
            let Some(end) = end.filter(|_| records.len() < items_max) else { break };
            cursor = Some(end);
        }
        records.truncate(items_max);
        Ok(records)
    }

    /// Reads one page of the records whose keys follow `after`. Returns the records and the key after which
    /// the next page starts. That key is `None` at the end of the partition.
    ///
    /// The page has at most `items_max` records from the store, and at most as many from the cache.
    /// `use_page` is called with the page under the partition's lock, so no record can change during that
    /// call.
    pub(in crate::engine) async fn read_record_page(
        self: &Arc<Self>,
        partition: Partition,
        scope: ScanScope,
        after: Option<Key>,
        items_max: usize,
        mut use_page: impl FnMut(&mut PartitionState, &[(Key, Bytes)], &Option<Key>) + Send,
    ) -> Result<(RecordPage, Option<Key>), EngineError> {
        let cell = self.partition_cell(partition).ok_or_else(|| unknown_partition_error(partition))?;
        self.complete_postponed_merges(cell).await?;
        loop {
            let (plan, eviction_count_before_read) = {
                let state = cell.state.lock();
                (state.plan_disk_page(scope, after, items_max), state.eviction_count())
            };
            let StoredRecordPage { records, corrupt_keys, last_scanned_key } = match plan {
                DiskPagePlan::Ranges { ranges, end } if ranges.is_empty() => {
                    StoredRecordPage { last_scanned_key: end, ..StoredRecordPage::default() }
                }
                plan => {
                    let read = move |shared: &Self| {
                        shared.read_record_page_from_disk(partition, plan, after, items_max)
                    };
                    self.run_store_operation(read).await?
                }
            };
            let mut records_by_key: BTreeMap<Key, Option<Bytes>> =
                records.into_iter().map(|(key, state)| (key, Some(state))).collect();
            let page = self.with_partition_lock(cell, |state| {
                // Read the page again if a record in its range may have been evicted since the store read.
                // That record could have been changed and checkpointed, which would make this page stale.
                if state.may_have_evicted_record_in_range(after, last_scanned_key, eviction_count_before_read)
                {
                    return None;
                }
                // Quarantine corrupt records now. If no peer still has such a record, nothing would ever read
                // it, and it would stay in the record count permanently.
                for key in corrupt_keys {
                    let loaded = LoadedRecord {
                        key,
                        read_outcome: StoreReadOutcome::Corrupt,
                        eviction_count_before_read,
                    };
                    state.look_up_record(&key, Some(&loaded));
                }
                let cached = state.cached_records_after(after);
                let cached = cached.take_while(|(key, _)| {
                    last_scanned_key.is_none_or(|last_scanned_key| *key <= last_scanned_key)
                });
                // Limit the work under the lock. The cache may have far more than a page, and all requests to
                // the partition wait for this lock.
                let cached: Vec<_> = cached.take(items_max).collect();
                // If the cached records fill the page, end it at the last of them, so that no later cached
                // record is skipped.
                let last_scanned_key = cached
                    .last()
                    .filter(|_| cached.len() >= items_max)
                    .map_or(last_scanned_key, |(key, _)| Some(*key));
                // Cached states override stored ones. A cached `None` is a deletion, and hides the stored
                // record.
                records_by_key.extend(cached);
                records_by_key.retain(|key, _| {
                    last_scanned_key.is_none_or(|last_scanned_key| *key <= last_scanned_key)
                });
                let live: Vec<_> =
                    records_by_key.into_iter().filter_map(|(key, state)| Some((key, state?))).collect();
                use_page(state, &live, &last_scanned_key);
                Some((live, last_scanned_key))
            });
            if let Some(page) = page {
                // A scan of cached records would otherwise never let requests and leases run.
                if page.0.len() >= RECORDS_PER_YIELD_MIN || page.1.is_some() {
                    tokio::task::yield_now().await;
                }
                return Ok(page);
            }
        }
    }

    /// Reads the next page of records from the store, blocking on disk I/O.
    fn read_record_page_from_disk(
        &self,
        partition: Partition,
        plan: DiskPagePlan,
        after: Option<Key>,
        items_max: usize,
    ) -> Result<StoredRecordPage, StoreError> {
        let range = RecordKey::range(partition, after);
        let scan = |from: &[u8], to: &[u8], items_max| {
            salvage::scan_tolerating_corruption(
                &*self.store,
                Tree::Records,
                (from, to),
                RecordKey::ENCODED_BYTES,
                items_max,
            )
        };
        let mut scanned = Vec::new();
        let last_scanned_key = match plan {
            DiskPagePlan::ConsecutiveRecords => {
                scanned = scan(&range.from, &range.to, items_max)?;
                let is_full = scanned.iter().filter(|(_, state)| state.is_some()).count() >= items_max;
                let last =
                    scanned.last().filter(|_| is_full).map(|(store_key, _)| RecordKey::decode(store_key));
                last.transpose()?.map(|last| last.key)
            }
            DiskPagePlan::Ranges { ranges, end } => {
                for [first, last] in ranges {
                    let from = RecordKey { partition, key: first }.encode();
                    let to = RecordKey::range(partition, Some(last)).from;
                    scanned.extend(scan(from.as_slice().max(&range.from), &to, usize::MAX)?);
                }
                end
            }
        };
        let mut records = Vec::with_capacity(scanned.len());
        let mut corrupt_keys = Vec::new();
        for (store_key, state) in scanned {
            let key = RecordKey::decode(&store_key)?.key;
            let stored = match state {
                Some(state) => self.merge_delta_into_scanned_record(key, state.into())?,
                // The value is unreadable. Reading the record individually reports the corruption, so that it
                // is fetched from peers.
                None => self.read_stored_record(key)?,
            };
            match stored {
                StoreReadOutcome::Intact(state, _) => records.push((key, state)),
                StoreReadOutcome::Corrupt => corrupt_keys.push(key),
                StoreReadOutcome::Absent => {}
            }
        }
        Ok(StoredRecordPage { records, corrupt_keys, last_scanned_key })
    }
}
