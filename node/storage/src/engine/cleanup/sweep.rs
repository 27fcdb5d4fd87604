//! Scans partitions to delete records that have expired on every node, and to find idle sessions for the
//! `idle` module.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use sojourn_model::session::{Key, Partition, SessionView};

use crate::engine::error::EngineError;
use crate::engine::namespace_usage::{NamespaceUsage, add_usage, subtract_usage};
use crate::engine::partition::ScanScope;
use crate::engine::partition::deltas::ChangedRecordParts;
use crate::engine::partition::{CacheLookup, PartitionState};
use crate::engine::shared::{EngineShared, SharedPartitionState};

/// The action that the periodic expiry scan (the sweep) takes for a record.
enum SweepAction {
    KeepRecord,
    /// The session has exceeded its idle timeout on this node. Ask the other replicas whether it was used
    /// more recently there.
    CheckIdleTimeoutWithPeers,
    /// Delete the record, because the session is past the time until which it must be kept, on every node's
    /// clock.
    DeleteRecord,
}

/// The number of records that the expiry scan reads at a time.
const RECORDS_PER_PAGE: usize = 256;
/// All replicas sweep simultaneously, so yielding is not enough under a CPU quota.
const PAUSE_BETWEEN_PAGES: Duration = Duration::from_millis(1);

impl EngineShared {
    /// Scans a partition and deletes its expired records. Sessions that appear idle are only queued, because
    /// another replica may have seen a more recent use. Also evicts unused tombstones, and recounts the namespace usage.
    /// Only the first sweep after startup reads records from disk that are not due.
    ///
    /// Deadlines are compared with `scheduled_start_ms`. That time is the same on all replicas, so they all
    /// delete the same records.
    pub(in crate::engine) async fn sweep_expired_records(
        self: &Arc<Self>,
        partition: Partition,
        scheduled_start_ms: u64,
    ) -> Result<(), EngineError> {
        let Some(cell) = self.partition_cell(partition) else { return Ok(()) };
        let mut after = None;
        let cold_usage = cell.state.lock().cold_usage();
        let is_census = cold_usage.is_none();
        let scope =
            if is_census { ScanScope::AllRecords } else { ScanScope::DueBy { until_ms: scheduled_start_ms } };
        let mut live_usage = cold_usage.unwrap_or_default();
        loop {
            let use_page = |state: &mut PartitionState, page: &[(Key, Bytes)], end: &Option<Key>| {
                if is_census {
                    return state.advance_census(after, page, *end);
                }
                // These records are part of the cold usage, and are counted again below if they are still live.
                for (_, record) in page.iter().filter(|(key, _)| key.is_session() && !state.is_cached(key)) {
                    if let Ok(view) = SessionView::open(record, &self.decode_limits)
                        && !view.has_ended()
                    {
                        subtract_usage(&mut live_usage, view.namespace(), NamespaceUsage::of_record(record));
                    }
                }
            };
            let (page, end) =
                self.read_record_page(partition, scope, after, RECORDS_PER_PAGE, use_page).await?;
            let Some(now_ms) = self.wall_ms_if_safe_for_deletion() else { return Ok(()) };
            let now_ms = now_ms.min(scheduled_start_ms);
            for (key, state) in &page {
                let Ok(view) = SessionView::open(state, &self.decode_limits) else { continue };
                match self.choose_sweep_action(*key, &view, now_ms) {
                    SweepAction::DeleteRecord => self.remove_expired_record(cell, *key, now_ms).await?,
                    SweepAction::CheckIdleTimeoutWithPeers => self.idle_session_queue.push(*key),
                    SweepAction::KeepRecord
                        if view.has_ended() && key.is_session() || self.is_vacant(*key, state) =>
                    {
                        self.with_partition_lock(cell, |state| state.evict_if_unused(key));
                    }
                    SweepAction::KeepRecord if !key.is_session() => {}
                    SweepAction::KeepRecord => {
                        add_usage(&mut live_usage, view.namespace(), NamespaceUsage::of_record(state));
                    }
                }
            }
            after = end;
            if after.is_none() {
                break;
            }
            tokio::time::sleep(PAUSE_BETWEEN_PAGES).await;
        }
        // Skip the last partition. It is the global partition, which stores principals and policies instead
        // of sessions.
        if usize::from(partition.0) + 1 < self.partition_states.len() {
            self.namespace_usage_tracker.lock().set_partition_usage(partition, live_usage);
        }
        Ok(())
    }

    /// Takes the census of the global partition ahead of its first sweep. Until then, every request looks for its
    /// user's logouts on disk, and so waits if the disk stalls.
    pub(in crate::engine) async fn take_global_census(self: &Arc<Self>) -> Result<(), EngineError> {
        if self.logout_and_policy_change_filter.is_complete() {
            return Ok(());
        }
        let partition = Partition::global(self.config.partition_count);
        let mut after = None;
        loop {
            let use_page = |state: &mut PartitionState, page: &[(Key, Bytes)], end: &Option<Key>| {
                state.advance_census(after, page, *end);
            };
            (_, after) = self
                .read_record_page(partition, ScanScope::AllRecords, after, RECORDS_PER_PAGE, use_page)
                .await?;
            if after.is_none() {
                return Ok(());
            }
            tokio::time::sleep(PAUSE_BETWEEN_PAGES).await;
        }
    }

    fn choose_sweep_action(&self, key: Key, view: &SessionView<'_>, now_ms: u64) -> SweepAction {
        let is_revoked_and_swept =
            sojourn_model::injected_bug!(RevokedIsSweptAtOnce) && view.revocation().is_some();
        if self.can_delete_record(key, &view.without_content(), now_ms)
            || self.can_delete_vacant_record(key, view, now_ms)
            || is_revoked_and_swept
        {
            SweepAction::DeleteRecord
        } else if view.has_full_session_state()
            && !view.has_ended()
            && key.is_session()
            && self.has_deadline_passed_on_all_nodes(view.expires_at_ms(), now_ms)
        {
            SweepAction::CheckIdleTimeoutWithPeers
        } else {
            SweepAction::KeepRecord
        }
    }

    fn is_session_content_still_stored(&self, state: &Bytes) -> bool {
        SessionView::open(state, &self.decode_limits).is_ok_and(|view| !view.has_ended())
    }

    fn should_remove_record(&self, key: Key, state: &Bytes, now_ms: u64) -> bool {
        SessionView::open(state, &self.decode_limits).is_ok_and(|view| {
            matches!(self.choose_sweep_action(key, &view, now_ms), SweepAction::DeleteRecord)
        })
    }

    /// Deletes an expired record. Checks the deadline again under the partition's lock, because a session
    /// without a fixed lifetime may have been extended since the scan.
    async fn remove_expired_record(
        self: &Arc<Self>,
        cell: &SharedPartitionState,
        key: Key,
        now_ms: u64,
    ) -> Result<(), EngineError> {
        self.wait_for_write_capacity().await?;
        let mut loaded = None;
        loop {
            let remove =
                |partition: &mut PartitionState| match partition.look_up_record(&key, loaded.as_ref()) {
                    CacheLookup::CacheMiss { evictions_before_disk_read } => Some(evictions_before_disk_read),
                    CacheLookup::Absent | CacheLookup::LostAwaitingRepair => None,
                    CacheLookup::Found(record) if !self.should_remove_record(key, &record, now_ms) => None,
                    CacheLookup::Found(record) => {
                        partition.replace_record(
                            key,
                            Some(&record),
                            None,
                            false,
                            ChangedRecordParts::WholeRecord,
                        );
                        if self.is_vacant(key, &record) {
                            return None;
                        }
                        let expired_sessions = &self.event_counters.expired_sessions;
                        expired_sessions.fetch_add(
                            u64::from(self.is_session_content_still_stored(&record)),
                            Ordering::Relaxed,
                        );
                        self.record_deletion(partition, key, &record);
                        None
                    }
                };
            match self.with_partition_lock(cell, remove) {
                Some(evictions_before_disk_read) => {
                    loaded = Some(self.load_record(key, evictions_before_disk_read).await?)
                }
                None => return Ok(()),
            }
        }
    }
}
