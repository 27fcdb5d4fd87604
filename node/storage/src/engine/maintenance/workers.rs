//! The engine's background tasks, which write the log, run checkpoints, sweep records and apply deferred
//! writes.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use sojourn_model::session::Partition;

use super::Maintenance;
use crate::engine::checkpoint::CheckpointPacing;
use crate::engine::cleanup::release;
use crate::engine::cleanup::schedule::ExpiredRecordSweepSchedule;
use crate::engine::error::EngineError;
use crate::engine::health::resource_usage::measure_resource_usage;
use crate::engine::shared::EngineShared;
use crate::engine::write::ttl_refresh::release_lazy_writes_when_due;

/// How often to check for deferred writes that can now be applied, in milliseconds. A replicated write is
/// deferred while its timestamp is too far ahead of the wall clock.
const DEFERRED_WRITE_POLL_INTERVAL_MS: u64 = 50;
/// The number of those checks after which deferred writes from the distant future are dropped.
const POLLS_PER_DISTANT_WRITE_DROP: u64 = 100;
const HURRIED_SWEEP_INTERVAL_MS: u64 = 30_000;

impl Maintenance {
    /// Starts the background workers. Call this once, on the runtime that should run them.
    pub fn start_workers(&self) {
        let shared = &self.shared;
        let spawn = &shared.env.spawn;
        let stop = &shared.stop_token;
        spawn.spawn_worker_until("engine log", stop, run_log_writer(Arc::clone(shared)));
        spawn.spawn_worker_until("engine checkpoint", stop, run_checkpoint_loop(Arc::clone(shared)));
        spawn.spawn_worker_until(
            "engine held entries",
            stop,
            apply_future_dated_writes_when_due(Arc::clone(shared)),
        );
        spawn.spawn_worker_until("engine removal", stop, run_sweep_loop(Arc::clone(shared)));
        spawn.spawn_worker_until(
            "engine lazy writes",
            stop,
            release_lazy_writes_when_due(Arc::clone(shared)),
        );
        spawn.spawn_worker_until("engine resource usage", stop, measure_resource_usage(Arc::clone(shared)));
        let uncleared = shared.partitions_pending_cleanup();
        if !uncleared.is_empty() {
            shared.spawn_worker(
                "engine released partitions",
                release::delete_moved_partitions_from_disk(Arc::clone(shared), uncleared),
            );
        }
    }

    /// Sets whether to sweep more often, because some region is short of space.
    pub fn hurry_sweeps(&self, is_hurried: bool) {
        self.shared.are_sweeps_hurried.store(is_hurried, Ordering::Relaxed);
    }

    /// Runs a checkpoint, which makes all current state durable. This includes the records that were copied
    /// directly from peers, which the write-ahead log does not contain.
    ///
    /// # Errors
    /// Returns [`EngineError::Store`] if the disk fails.
    pub async fn persist(&self) -> Result<(), EngineError> {
        self.shared.run_checkpoint().await
    }

    /// Syncs every write that was accepted before a disk failure. No other node may have them, so a node must
    /// not restart itself until this succeeds.
    ///
    /// # Errors
    /// The disk has not recovered yet.
    pub async fn save_log(&self) -> Result<(), EngineError> {
        self.shared.save_log().await
    }

    /// Runs a final checkpoint and stops the workers. Later writes fail with a not-ready error.
    pub async fn shutdown(&self) {
        let shared = &self.shared;
        if let Err(error) = self.persist().await {
            sojourn_base::warn!(
                %error,
                "the final checkpoint failed; the log will be replayed at the next startup"
            );
        }
        shared.log.mark_failed("the storage engine has shut down");
        if let Err(error) = self.save_log().await {
            sojourn_base::error!(%error, "cannot save the latest writes");
        }
        shared.stop_token.cancel();
        shared.wake_all_checkpoint_waiters();
    }
}

impl EngineShared {
    /// Returns by how much this node shortens a period, up to an eighth, so that replicas do not work in step.
    pub(in crate::engine) fn stagger_ms(&self, period_ms: u64) -> u64 {
        period_ms / 64 * u64::from(self.local_origin().replica.0 % 8)
    }

    async fn save_log(self: &Arc<Self>) -> Result<(), EngineError> {
        self.run_store_operation(|shared| shared.log.save(&*shared.store)).await
    }

    pub(in crate::engine) fn spawn_worker(
        &self,
        name: &'static str,
        worker: impl Future<Output = ()> + Send + 'static,
    ) {
        let stop = self.stop_token.clone();
        self.env.spawn.spawn(
            name,
            Box::pin(async move {
                stop.run_until_cancelled(worker).await;
            }),
        );
    }
}

async fn run_log_writer(shared: Arc<EngineShared>) {
    let interval = Duration::from_millis(shared.config.sync_interval_ms);
    let mut ticks = tokio::time::interval(interval);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let is_tick = tokio::select! {
            biased;
            _ = ticks.tick() => true,
            () = shared.log.wait_for_writer_wakeup() => false,
        };
        if let Err(error) = shared.store.check_health() {
            shared.log.mark_failed(&error.to_string());
        }
        if shared.log.check_health().is_err() {
            // Only the database may have failed. Otherwise, the node tries again before it restarts.
            let _ = shared.save_log().await;
            return;
        }
        let Some(work) = shared.log.take_next_disk_write_job(is_tick) else { continue };
        // There is no timeout. A stalled disk still completes its writes, and a restart would discard the later ones.
        let write = shared.run_blocking(move |shared| shared.log.run_write_job(&*shared.store, &work));
        if shared.time_log_write(write).await.is_err() {
            return shared.log.mark_failed("the log writer was stopped");
        }
    }
}

async fn run_checkpoint_loop(shared: Arc<EngineShared>) {
    let interval_ms = shared.config.checkpoint_interval_ms;
    let mut pacing = CheckpointPacing::default();
    loop {
        let is_requested = tokio::select! {
            biased;
            () = shared.checkpoint_request_notify.notified() => true,
            () = tokio::time::sleep(Duration::from_millis(interval_ms - shared.stagger_ms(interval_ms))) => {
                let trimmed = shared.truncate_log_if_too_large().await;
                // If trimming failed, run the checkpoint anyway, so that a disk failure takes the error path
                // below.
                if trimmed.is_ok() && !shared.should_checkpoint(&mut pacing) {
                    continue;
                }
                false
            }
        };
        pacing = shared.new_checkpoint_pacing();
        let outcome =
            if is_requested { shared.run_checkpoint().await } else { shared.run_paced_checkpoint().await };
        if let Err(error) = outcome {
            sojourn_base::error!(%error, "checkpoint failed");
            // Without checkpoints, writes would soon stall. A failed log makes the node restart itself.
            shared.log.mark_failed(&error.to_string());
            return;
        }
        // The checkpoint has unpinned the records that it wrote, so they can now be evicted.
        shared.evict_on_blocking_thread().await;
        shared.rebuild_digests().await;
    }
}

async fn apply_future_dated_writes_when_due(shared: Arc<EngineShared>) {
    for poll in 1..=u64::MAX {
        if shared.deferred_writes.lock().is_empty() {
            shared.future_dated_write_queued_notify.notified().await;
        }
        tokio::time::sleep(Duration::from_millis(DEFERRED_WRITE_POLL_INTERVAL_MS)).await;
        if poll.is_multiple_of(POLLS_PER_DISTANT_WRITE_DROP) {
            shared.deferred_writes.lock().drop_distant_entries(shared.env.clock.wall_ms());
        }
        let ready_entries =
            shared.deferred_writes.lock().pop_entries_ready_to_apply(shared.env.clock.wall_ms());
        if ready_entries.is_empty() {
            continue;
        }
        if let Err(error) = shared.apply_remote_entries(ready_entries).await {
            sojourn_base::warn!(%error, "cannot apply deferred entries; gossip will deliver them again");
        }
    }
}

async fn run_sweep_loop(shared: Arc<EngineShared>) {
    if let Err(error) = shared.take_global_census().await {
        sojourn_base::debug!(%error, "cannot read the global partition; its sweep will try again");
    }
    let interval_ms = shared.config.sweep_interval_ms;
    let mut schedules = [interval_ms, interval_ms.min(HURRIED_SWEEP_INTERVAL_MS)]
        .map(|round_ms| ExpiredRecordSweepSchedule::new(round_ms, shared.partition_states.len()));
    loop {
        let schedule = &mut schedules[usize::from(shared.are_sweeps_hurried.load(Ordering::Relaxed))];
        let (partition_index, began_ms) = match schedule.next_due_sweep(shared.env.clock.wall_ms()) {
            Ok(due_sweep) => due_sweep,
            Err(wait) => {
                tokio::time::sleep(wait).await;
                continue;
            }
        };
        let partition = Partition(u16::try_from(partition_index).unwrap_or(u16::MAX));
        if let Err(error) = shared.sweep_expired_records(partition, began_ms).await {
            sojourn_base::debug!(%error, partition = partition.0, "cannot sweep a partition");
        }
    }
}
