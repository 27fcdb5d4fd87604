//! Repairs the writes that this node accepted while its clock was far ahead, and that its peers therefore defer.
//!
//! It redates the records, and then removes the original entries from the log, so that peers fall back to a transfer.
//! After a crash in between, the entries are still there and start the repair again.
//!
//! A user's session list keeps the wrong login times, so a session limit treats those sessions as the newest.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use sojourn_model::internal::redating::{REDATING_LEAD_MS, Redating};
use sojourn_model::session::hlc::timestamp_from_wall_ms;
use sojourn_model::session::retention::RETENTION_AFTER_LAST_USE_MS;
use sojourn_model::session::{Key, Partition, Session, VersionVector};
use sojourn_model::validate::replicated::newest_hlc;

use super::Maintenance;
use crate::engine::EngineError;
use crate::engine::log::{LogEntryView, read_block};
use crate::engine::partition::ScanScope;
use crate::engine::partition::deltas::ChangedRecordParts;
use crate::engine::partition::{CacheLookup, PartitionState};
use crate::engine::shared::EngineShared;

const RECORDS_PER_PAGE: usize = 256;

impl Maintenance {
    /// Redates this node's future-dated writes, and returns the number of changed records. `delivered`
    /// must cover every write that any other replica has applied.
    ///
    /// Nothing changes if another node has made or accepted such a write. The clocks may then all have been set back,
    /// and be wrong now.
    ///
    /// # Errors
    /// Fails if the disk fails, or unless a majority confirms this node's clock.
    pub async fn redate_future_writes(
        &self,
        delivered: &BTreeMap<Partition, VersionVector>,
    ) -> Result<usize, EngineError> {
        let shared = &self.shared;
        let now_ms = shared.trusted_wall_ms()?;
        if !shared.wall_clock_validator.agrees_with_majority() {
            return Err(EngineError::not_ready("no majority has confirmed this node's clock"));
        }
        shared.hybrid_clock.lock().rewind_if_ahead(now_ms, REDATING_LEAD_MS);
        let Some(redating) = shared.plan_redating(delivered, now_ms).await? else { return Ok(0) };
        let Some(keys) = shared.find_future_records(redating).await? else { return Ok(0) };
        for key in &keys {
            shared.redate_record(*key, redating).await?;
        }
        shared.run_checkpoint().await?;
        shared.remove_future_entries(redating).await?;
        Ok(keys.len())
    }

    /// Returns how many records this node has redated since it started.
    #[must_use]
    pub fn redated_record_count(&self) -> u64 {
        self.shared.redated_record_count.load(Ordering::Relaxed)
    }
}

impl EngineShared {
    /// Returns `None` unless the log has future-dated entries, all of which exist only on this node.
    async fn plan_redating(
        self: &Arc<Self>,
        delivered: &BTreeMap<Partition, VersionVector>,
        now_ms: u64,
    ) -> Result<Option<Redating>, EngineError> {
        // A node that was off for longer does not accept writes alone.
        let after_hlc = timestamp_from_wall_ms(now_ms.saturating_sub(RETENTION_AFTER_LAST_USE_MS));
        let mut redating = Redating { after_hlc, now_ms };
        let mut is_found = false;
        for number in self.log.sync_and_list_blocks().await? {
            let Some(block) = self.load_log_block(number).await else { continue };
            for entry in block.entries() {
                let hlc = self.newest_timestamp_in(&entry);
                if redating.is_future(hlc) {
                    let (partition, cell) = self.partition_cell_for_key(&entry.record_key)?;
                    let is_shared = entry.origin.replica != self.local_origin().replica
                        || delivered.get(&partition).is_some_and(|it| it.get(&entry.origin) >= entry.seq)
                        || cell.state.lock().received_dots.retired_origins().contains(entry.origin);
                    if is_shared {
                        return Ok(None);
                    }
                    is_found = true;
                } else if !is_found {
                    redating.after_hlc = redating.after_hlc.max(hlc.min(timestamp_from_wall_ms(now_ms)));
                }
            }
            tokio::task::yield_now().await;
        }
        Ok(is_found.then_some(redating))
    }

    fn newest_timestamp_in(&self, entry: &LogEntryView<'_>) -> u64 {
        let fragment = Bytes::copy_from_slice(entry.encoded_change);
        Session::decode(&fragment, &self.decode_limits).map_or(0, |fragment| newest_hlc(&fragment))
    }

    /// Scans all records, because the log may be truncated. Returns `None` if another node created one in the future.
    async fn find_future_records(
        self: &Arc<Self>,
        redating: Redating,
    ) -> Result<Option<Vec<Key>>, EngineError> {
        let mut keys = Vec::new();
        for partition in self.config.partitions() {
            let mut after = None;
            loop {
                let page =
                    self.scan_records(partition, ScanScope::AllRecords, after, RECORDS_PER_PAGE).await?;
                for (key, record) in &page {
                    let Ok(state) = Session::decode(record, &self.decode_limits) else { continue };
                    let created = state.birth.created;
                    if redating.is_future(created.hlc)
                        && created.origin.replica != self.local_origin().replica
                    {
                        return Ok(None);
                    }
                    keys.extend(redating.applies_to(&state).then_some(*key));
                }
                let Some((last, _)) = page.last() else { break };
                after = Some(*last);
                tokio::task::yield_now().await;
            }
        }
        Ok(Some(keys))
    }

    async fn redate_record(self: &Arc<Self>, key: Key, redating: Redating) -> Result<(), EngineError> {
        self.wait_for_write_capacity().await?;
        let (_, cell) = self.partition_cell_for_key(&key)?;
        let mut loaded = None;
        loop {
            let redate = |partition: &mut PartitionState| match partition
                .look_up_record(&key, loaded.as_ref())
            {
                CacheLookup::CacheMiss { evictions_before_disk_read } => Ok(Some(evictions_before_disk_read)),
                CacheLookup::Absent | CacheLookup::LostAwaitingRepair => Ok(None),
                CacheLookup::Found(record) => {
                    self.replace_with_redated(partition, key, &record, redating).map(|()| None)
                }
            };
            let Some(evictions) = self.with_partition_lock(cell, redate)? else { return Ok(()) };
            loaded = Some(self.load_record(key, evictions).await?);
        }
    }

    fn replace_with_redated(
        &self,
        partition: &mut PartitionState,
        key: Key,
        record: &Bytes,
        redating: Redating,
    ) -> Result<(), EngineError> {
        let mut state = self.decode_stored_session(record)?;
        if !key.is_session() {
            redating.redate_global_record(&mut state);
        } else {
            redating.redate_session(&mut state);
        }
        partition.replace_record(
            key,
            Some(record),
            Some(state.encode()),
            !state.complete,
            ChangedRecordParts::WholeRecord,
        );
        // A generation from the future may have made this node ignore a peer's write.
        self.incomplete_record_fetch_queue.push(key);
        self.redated_record_count.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    async fn remove_future_entries(self: &Arc<Self>, redating: Redating) -> Result<(), EngineError> {
        for number in self.log.sync_and_list_blocks().await? {
            // The lock keeps the block from being truncated while it is rewritten.
            let _checkpoint_guard = self.checkpoint_lock.lock().await;
            let rewrite = move |shared: &Self| {
                let is_kept =
                    |entry: &LogEntryView<'_>| !redating.is_future(shared.newest_timestamp_in(entry));
                match read_block(&*shared.store, number)? {
                    Some(block) if !block.entries().all(|entry| is_kept(&entry)) => {
                        shared.log.retain_block_entries(&*shared.store, number, is_kept)
                    }
                    _ => Ok(()),
                }
            };
            self.run_store_operation(rewrite).await?;
        }
        self.run_store_operation(|shared| shared.store.sync_log()).await
    }
}
