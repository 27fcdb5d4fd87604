//! Rewrites the records that have a delta, because their stored full copies still contain the overwritten values.

use std::sync::Arc;

use sojourn_model::session::{Key, Partition, Session};

use crate::engine::disk::salvage::scan_tolerating_corruption;
use crate::engine::error::EngineError;
use crate::engine::partition::deltas::ChangedRecordParts;
use crate::engine::partition::{CacheLookup, PartitionState};
use crate::engine::shared::EngineShared;
use crate::store::keys::{RecordKey, StoreKey};
use crate::store::{StoreError, Tree};

const DELTAS_PER_PAGE: usize = 64;

impl EngineShared {
    pub(super) async fn merge_stored_deltas(self: &Arc<Self>) -> Result<(), EngineError> {
        let mut scheduled_bytes = 0;
        for partition in self.config.partitions() {
            let mut after = None;
            loop {
                let page =
                    self.run_store_operation(move |shared| shared.read_deltas(partition, after)).await?;
                let Some((last, _)) = page.last() else { break };
                after = Some(*last);
                for (key, is_touch) in page {
                    if !is_touch {
                        scheduled_bytes += self.schedule_full_copy(key).await?;
                    }
                    // Requests would have to wait if these records used up the dirty limit.
                    if scheduled_bytes > self.dirty_limit_bytes() / 4 {
                        self.run_checkpoint().await?;
                        scheduled_bytes = 0;
                    }
                }
            }
        }
        self.run_checkpoint().await?;
        self.evict_on_blocking_thread().await;
        Ok(())
    }

    /// Returns the keys of the next deltas, and whether each is only a touch, which overwrites no content.
    fn read_deltas(&self, partition: Partition, after: Option<Key>) -> Result<Vec<(Key, bool)>, StoreError> {
        let range = RecordKey::range(partition, after);
        let range = (&*range.from, &*range.to);
        let is_touch = |delta: Vec<u8>| {
            Session::decode(&delta.into(), &self.decode_limits)
                .is_ok_and(|delta| ChangedRecordParts::from_session_change(&delta).is_touch())
        };
        scan_tolerating_corruption(
            &*self.store,
            Tree::Deltas,
            range,
            RecordKey::ENCODED_BYTES,
            DELTAS_PER_PAGE,
        )?
        .into_iter()
        .map(|(key, delta)| Ok((RecordKey::decode(&key)?.key, delta.is_some_and(is_touch))))
        .collect()
    }

    /// Returns the record's size.
    async fn schedule_full_copy(self: &Arc<Self>, key: Key) -> Result<usize, EngineError> {
        self.wait_for_write_capacity().await?;
        let (_, cell) = self.partition_cell_for_key(&key)?;
        let mut loaded = None;
        let mut bytes = 0;
        loop {
            let mark_dirty = |state: &mut PartitionState| match state.look_up_record(&key, loaded.as_ref()) {
                CacheLookup::CacheMiss { evictions_before_disk_read } => Some(evictions_before_disk_read),
                CacheLookup::Absent | CacheLookup::LostAwaitingRepair => None,
                CacheLookup::Found(record) => {
                    bytes = record.len();
                    let is_partial = state.incomplete_record_keys().contains(&key);
                    state.replace_record(
                        key,
                        Some(&record),
                        Some(record.clone()),
                        is_partial,
                        ChangedRecordParts::WholeRecord,
                    );
                    None
                }
            };
            let Some(evictions) = self.with_partition_lock(cell, mark_dirty) else { break };
            loaded = Some(self.load_record(key, evictions).await?);
        }
        self.evict_a_few_records(cell);
        Ok(bytes)
    }
}
