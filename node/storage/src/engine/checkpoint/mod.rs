//! Checkpoints, which write changed records to the store together with their partition's version vector and
//! digest. All changes to a record since the previous checkpoint result in a single write.
//!
//! Under load, a checkpoint is postponed for a limited time, until the log has grown by a multiple of the
//! dirty bytes.
//!
//! At startup, `open` loads the last checkpoint and replays the log after it.

pub(super) mod data_loss;
mod incarnation;
mod metadata_rebuild;
mod open;
pub(super) mod progress;
pub(super) mod progress_counters;
mod rebuild;
mod records;
mod replay;
mod stored_log;
mod truncation;
mod withheld;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use sojourn_model::session::Partition;

use self::progress::RunningCheckpoint;
use crate::engine::error::EngineError;
use crate::engine::partition::{CheckpointSnapshot, PartitionState};
use crate::engine::shared::{EngineShared, SharedPartitionState};

/// A checkpoint is forced after this many checkpoint intervals without one. Without this limit, a busy node
/// would keep postponing checkpoints until its log had grown enough.
const TIMER_TICKS_BETWEEN_CHECKPOINTS_MAX: u32 = 12;

/// Under load, a checkpoint runs once the log has grown by this multiple of the size of the changed records.
/// It does not run sooner, so that a record that changes often is not written every time.
const CHECKPOINT_AT_LOG_TO_DIRTY_RATIO: u64 = 4;

/// The approximate number of groups into which a checkpoint divides the partitions. The groups are
/// snapshotted and written one at a time.
///
/// More groups cost more log syncs, one per group. Fewer groups cost more memory, because a record that
/// changes between its snapshot and its write is in memory twice.
const PARTITION_GROUPS_PER_CHECKPOINT: usize = 32;
const CHECKPOINT_BATCH_BYTES_MIN: usize = 4 << 20;
/// Small in tests, so that their writes race with snapshots.
const SNAPSHOT_RECORDS_PER_STEP: usize = if cfg!(test) { 2 } else { 1_024 };
/// A periodic checkpoint pauses after each partition for this many times as long as its write took.
const PAUSE_TO_WORK_RATIO: u32 = 2;

/// Tracks log growth and elapsed intervals since the last checkpoint, to decide when to run the next one.
#[derive(Default)]
pub(super) struct CheckpointPacing {
    log_bytes_at_last_checkpoint: u64,
    /// The total bytes that had been written to the log when the checkpoint timer last fired.
    log_bytes_at_last_timer_tick: u64,
    timer_ticks_since_checkpoint: u32,
}

impl EngineShared {
    /// Returns whether to run a checkpoint now. Call this once each time the checkpoint timer fires.
    ///
    /// A checkpoint is postponed if it would write much data compared with what was logged since the last
    /// one. Otherwise, tiny changes to many large sessions would cause all of them to be rewritten in every
    /// interval.
    pub(super) fn should_checkpoint(&self, pacing: &mut CheckpointPacing) -> bool {
        let written_bytes = self.log.bytes_written_since_startup();
        let is_idle =
            written_bytes == std::mem::replace(&mut pacing.log_bytes_at_last_timer_tick, written_bytes);
        pacing.timer_ticks_since_checkpoint += 1;
        let logged_bytes = written_bytes.saturating_sub(pacing.log_bytes_at_last_checkpoint);
        let dirty_bytes = self.dirty_bytes.load(Ordering::Relaxed) as u64;
        // This limits the log replay after a crash to this many bytes, plus the writes of one interval.
        let replayed_bytes_max = self.config.log_disk_bytes_max / 2;
        is_idle
            || pacing.timer_ticks_since_checkpoint >= TIMER_TICKS_BETWEEN_CHECKPOINTS_MAX
            || logged_bytes >= dirty_bytes.saturating_mul(CHECKPOINT_AT_LOG_TO_DIRTY_RATIO).min(replayed_bytes_max)
            || self.is_log_too_large()
            // Only a checkpoint makes unlogged writes durable, and a node that hands over a partition relies
            // on that.
            || self.partition_states.iter().any(|cell| cell.state.lock().has_unlogged_writes())
    }

    /// Returns reset counters for deciding when the next checkpoint is due. They count the log bytes written
    /// and the timer ticks from now on. Call this when a checkpoint starts.
    pub(super) fn new_checkpoint_pacing(&self) -> CheckpointPacing {
        let written_bytes = self.log.bytes_written_since_startup();
        CheckpointPacing {
            log_bytes_at_last_checkpoint: written_bytes,
            log_bytes_at_last_timer_tick: written_bytes,
            timer_ticks_since_checkpoint: 0,
        }
    }

    /// Writes all changed records to the store and syncs it. Afterward, if the log is over its size limit,
    /// deletes the old log blocks that crash recovery no longer needs.
    pub(super) async fn run_checkpoint(self: &Arc<Self>) -> Result<(), EngineError> {
        self.checkpoint_progress.is_awaited.store(true, Ordering::Relaxed);
        self.write_checkpoint().await
    }

    /// Runs a checkpoint that leaves most of the CPU time to requests, until something waits for it.
    pub(super) async fn run_paced_checkpoint(self: &Arc<Self>) -> Result<(), EngineError> {
        // The pauses would apply to a running checkpoint too.
        let is_running = self.checkpoint_lock.try_lock().is_err();
        self.checkpoint_progress.is_awaited.store(is_running, Ordering::Relaxed);
        self.write_checkpoint().await
    }

    async fn write_checkpoint(self: &Arc<Self>) -> Result<(), EngineError> {
        let _checkpoint_guard = self.checkpoint_lock.lock().await;
        sojourn_base::debug!("starting a checkpoint");
        let running = RunningCheckpoint(self);
        let group_bytes = (self.dirty_bytes.load(Ordering::Relaxed) / PARTITION_GROUPS_PER_CHECKPOINT)
            .max(CHECKPOINT_BATCH_BYTES_MIN);
        let mut partitions = (0..).map(Partition).zip(&self.partition_states);
        let mut written_partitions = Vec::new();
        while let Some(group) =
            self.snapshot_next_partition_group(&running, &mut partitions, group_bytes).await?
        {
            let mut unwritten_bytes: usize = group.iter().map(|(_, snapshot)| snapshot.dirty_bytes).sum();
            // Sync the log first. If records survived a crash without their log entries, this node could not
            // send those writes to peers as entries. The log and the database are separate files, so only a
            // sync orders their writes.
            if let Some(block) = self.log.newest_block_number() {
                self.log.wait_until_synced(block).await?;
            }
            for (partition, snapshot) in group {
                unwritten_bytes -= snapshot.dirty_bytes;
                let write = move |shared: &Self| {
                    shared.write_partition_snapshot(partition, snapshot, |remaining_bytes| {
                        shared.report_checkpoint_progress(unwritten_bytes + remaining_bytes);
                    })
                };
                let started_at = self.env.clock.monotonic();
                let are_deltas_correct = self.run_store_operation(write).await?;
                assert!(are_deltas_correct, "a record merged with its delta differs from the session");
                self.report_checkpoint_progress(unwritten_bytes);
                written_partitions.push(partition);
                self.pause_checkpoint(self.env.clock.monotonic().saturating_sub(started_at)).await;
            }
        }
        if !written_partitions.is_empty() {
            // The log sync is not enough, because states merged from peers are not in the log.
            self.run_store_operation(move |shared| {
                shared.store.sync()?;
                for cell in written_partitions.into_iter().filter_map(|it| shared.partition_cell(it)) {
                    drop(shared.with_partition_lock(cell, PartitionState::on_checkpoint_synced));
                }
                Ok(())
            })
            .await?;
            self.checkpoint_progress_notify.notify_waiters();
        }
        self.truncate_log(0).await.map(drop)
    }

    /// The pauses of one checkpoint add up to at most one interval.
    async fn pause_checkpoint(&self, work: Duration) {
        let is_awaited = &self.checkpoint_progress.is_awaited;
        let pause_max =
            Duration::from_millis(self.config.checkpoint_interval_ms) / (self.config.partition_count + 1);
        let pause = pause_max.min(work * PAUSE_TO_WORK_RATIO);
        if pause >= Duration::from_millis(1)
            && !is_awaited.load(Ordering::Relaxed)
            && tokio::time::timeout(pause, self.checkpoint_request_notify.notified()).await.is_ok()
        {
            is_awaited.store(true, Ordering::Relaxed);
            // The request may concern a partition that is already written.
            self.checkpoint_request_notify.notify_one();
        }
    }

    /// Snapshots the changed records of the next partitions that `partitions` yields. Stops once those
    /// records total at least `group_bytes`. Returns `None` if no remaining partition has changes.
    async fn snapshot_next_partition_group<'c>(
        self: &Arc<Self>,
        running: &RunningCheckpoint<'_>,
        partitions: impl Iterator<Item = (Partition, &'c SharedPartitionState)>,
        group_bytes: usize,
    ) -> Result<Option<Vec<(Partition, CheckpointSnapshot)>>, EngineError> {
        let mut budget = SNAPSHOT_RECORDS_PER_STEP;
        let mut group = Vec::new();
        let mut bytes = 0;
        for (partition, cell) in partitions {
            let try_start = |state: &mut PartitionState| {
                // The version vector covers these writes, so a replay would skip them.
                if state.unmerged_keys().next().is_some() {
                    return false;
                }
                self.bound_unknown_expiries(state);
                let (_, dirty_bytes) = state.cached_and_dirty_bytes();
                state.start_checkpoint(self.env.clock.monotonic(), self.config.base_bytes_min, |keys| {
                    running.on_snapshot_started(dirty_bytes);
                    self.displaced_records.lock().checkpoint(keys.iter())
                });
                true
            };
            while !self.with_partition_lock(cell, try_start) {
                self.complete_postponed_merges(cell).await?;
            }
            let snapshot = loop {
                let snapshot = cell.state.lock().collect_snapshot(&mut budget);
                if budget > 0 {
                    break snapshot;
                }
                tokio::task::yield_now().await;
                budget = SNAPSHOT_RECORDS_PER_STEP;
            };
            let Some(snapshot) = snapshot else { continue };
            bytes += snapshot.dirty_bytes;
            group.push((partition, snapshot));
            if bytes >= group_bytes {
                break;
            }
        }
        Ok((!group.is_empty()).then_some(group))
    }
}
