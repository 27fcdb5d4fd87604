//! The engine's background tasks, which write the log, run checkpoints, sweep records and apply deferred
//! writes.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use sojourn_model::session::Partition;

use super::Engine;
use super::checkpoint::Pace;
use super::cleanup::release;
use super::cleanup::schedule::SweepSchedule;
use super::error::EngineError;
use super::shared::Shared;

/// How often deferred writes are checked to see whether they can be applied, in milliseconds.
const DEFERRED_INTERVAL_MS: u64 = 50;

impl Engine {
    /// Starts the background workers. Call this once, on the runtime that should run them.
    pub fn start(&self) {
        let shared = &self.shared;
        shared.spawn("engine log", write_log(Arc::clone(shared)));
        shared.spawn("engine checkpoint", checkpoints(Arc::clone(shared)));
        shared.spawn("engine held entries", apply_due(Arc::clone(shared)));
        shared.spawn("engine removal", sweeps(Arc::clone(shared)));
        let uncleared = shared.uncleared();
        if !uncleared.is_empty() {
            shared.spawn("engine released partitions", release::clear(Arc::clone(shared), uncleared));
        }
    }

    /// Runs a checkpoint, which makes all current state durable. That includes records merged from peers'
    /// states, which are not in the log.
    ///
    /// # Errors
    /// Returns [`EngineError::Store`] if the disk fails.
    pub async fn persist(&self) -> Result<(), EngineError> {
        self.shared.checkpoint().await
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
        shared.log.fail("the storage engine has shut down");
        shared.stop.cancel();
        shared.checkpointed.notify_waiters();
    }
}

impl Shared {
    pub(super) fn spawn(&self, name: &'static str, worker: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        self.env.spawn.spawn(
            name,
            Box::pin(async move {
                stop.run_until_cancelled(worker).await;
            }),
        );
    }
}

async fn write_log(shared: Arc<Shared>) {
    let interval = Duration::from_millis(shared.config.sync_interval_ms);
    let mut ticks = tokio::time::interval(interval);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let is_tick = tokio::select! {
            biased;
            _ = ticks.tick() => true,
            () = shared.log.woken() => false,
        };
        let Some(work) = shared.log.take_work(is_tick) else { continue };
        let write = shared.blocking(move |shared| shared.log.write(&*shared.store, &work));
        match in_time(write, Duration::from_millis(shared.config.disk_timeout_ms)).await {
            Some(Ok(())) => {}
            Some(Err(_)) => {
                shared.log.fail("the log writer was stopped");
                return;
            }
            None => {
                let timeout_ms = shared.config.disk_timeout_ms;
                shared.log.fail(&format!("a disk write has not completed after {timeout_ms} ms"));
                return;
            }
        }
    }
}

/// Awaits `work`, and returns `None` if it takes longer than `timeout`.
///
/// The timeout is split into several sleeps. A pause of the whole machine therefore uses up only one of them,
/// and is not mistaken for a disk failure.
async fn in_time<T>(work: impl Future<Output = T>, timeout: Duration) -> Option<T> {
    const PARTS: u32 = 10;
    tokio::pin!(work);
    for _ in 0..PARTS {
        tokio::select! {
            biased;
            done = &mut work => return Some(done),
            () = tokio::time::sleep(timeout / PARTS) => {}
        }
    }
    None
}

async fn checkpoints(shared: Arc<Shared>) {
    let interval = Duration::from_millis(shared.config.checkpoint_interval_ms);
    let mut pace = Pace::default();
    loop {
        tokio::select! {
            biased;
            () = shared.checkpoint_wanted.notified() => {}
            () = tokio::time::sleep(interval) => {
                let trimmed = shared.trim_log().await;
                // If trimming failed, run the checkpoint anyway, so that a disk failure takes the error path
                // below.
                if trimmed.is_ok() && !shared.is_worth_a_checkpoint(&mut pace) {
                    continue;
                }
            }
        }
        pace = shared.begins_anew();
        if let Err(error) = shared.checkpoint().await {
            sojourn_base::error!(%error, "checkpoint failed");
            // Wake the writers that are waiting for this checkpoint, so that they see that the engine is not
            // ready.
            shared.checkpointed.notify_waiters();
            return;
        }
        // The checkpoint has unpinned the records that it wrote, so they can now be evicted.
        shared.evict();
        shared.recount_digests().await;
    }
}

async fn apply_due(shared: Arc<Shared>) {
    loop {
        if shared.deferred.lock().is_empty() {
            shared.deferred_added.notified().await;
        }
        tokio::time::sleep(Duration::from_millis(DEFERRED_INTERVAL_MS)).await;
        let due = shared.deferred.lock().take_due(shared.env.clock.wall_ms());
        if due.is_empty() {
            continue;
        }
        if let Err(error) = shared.apply(due).await {
            sojourn_base::warn!(%error, "cannot apply deferred entries; gossip will deliver them again");
        }
    }
}

async fn sweeps(shared: Arc<Shared>) {
    let mut schedule = SweepSchedule::new(shared.config.sweep_interval_ms, shared.cells.len());
    loop {
        let (number, began_ms) = match schedule.next(shared.env.clock.wall_ms()) {
            Ok(turn) => turn,
            Err(wait) => {
                tokio::time::sleep(wait).await;
                continue;
            }
        };
        let partition = Partition(u16::try_from(number).unwrap_or(u16::MAX));
        if let Err(error) = shared.sweep(partition, began_ms).await {
            sojourn_base::debug!(%error, partition = partition.0, "cannot sweep a partition");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn work_that_never_ends_is_given_up() {
        let second = Duration::from_secs(1);
        assert_eq!(in_time(tokio::time::sleep(second / 2), second).await, Some(()));
        assert_eq!(in_time(std::future::pending::<()>(), second).await, None);
    }
}
