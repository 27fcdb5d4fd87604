//! Advances this node through the steps of [`NodeProgress`]. Each round of a step covers all erasures that are ready
//! for it. The steps run concurrently, because each waits for the other nodes' reports on the previous one.

use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use sojourn_base::status::Failure;
use sojourn_model::internal::erasure::progress::{NodeProgress, Watermark};
use sojourn_model::session::Partition;
use tokio::time::sleep;

use super::Erasures;
use super::scan::SweepKind;

const ROUND_PAUSE: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a node waits for all others before it removes the data that it has so far.
const PROVISIONAL_SWEEP_DELAY: Duration = Duration::from_secs(10);

impl Erasures<'_> {
    pub(in crate::coordinator) async fn run_erasure_rounds(self) {
        while self.notice_stored_erasures().await.inspect_err(log_retry).is_err() {
            sleep(ROUND_PAUSE).await;
        }
        join_all([
            self.repeat(|known| self.announce_erasures(known)).boxed(),
            self.repeat(|known| self.enforce_erasures(known)).boxed(),
            self.repeat(|known| self.sweep_provisionally(known)).boxed(),
            self.repeat(|_| self.sweep_finally()).boxed(),
            self.repeat(|_| self.schedule_purges()).boxed(),
            self.repeat(|_| self.finish_purges()).boxed(),
        ])
        .await;
    }

    /// Runs `round` while it has work. It takes the known erasures, and returns those that it has finished.
    async fn repeat<Round: Future<Output = Result<Watermark, Failure>>>(
        self,
        round: impl Fn(Watermark) -> Round,
    ) {
        let mut finished = Watermark::default();
        loop {
            let known = self.tracker.wait_for_work(&finished).await;
            self.coordinator.endings().wait_until_serving().await;
            finished = round(known).await.inspect_err(log_retry).unwrap_or_default();
            sleep(ROUND_PAUSE).await;
        }
    }

    async fn announce_erasures(self, known: Watermark) -> Result<Watermark, Failure> {
        self.report_progress(|progress| progress.noticed.merge(&known)).await?;
        Ok(known)
    }

    async fn enforce_erasures(self, known: Watermark) -> Result<Watermark, Failure> {
        self.wait_for_writes_of_all_nodes().await;
        // A login in flight may have read the logouts before the erasure arrived.
        let timed_out_at = self.coordinator.env.clock.monotonic()
            + Duration::from_millis(self.coordinator.config.call_timeout_max_ms);
        while self.coordinator.in_flight_request_count() > 0
            && self.coordinator.env.clock.monotonic() < timed_out_at
        {
            sleep(POLL_INTERVAL).await;
        }
        self.report_progress(|progress| progress.enforced.merge(&known)).await?;
        Ok(known)
    }

    async fn sweep_provisionally(self, known: Watermark) -> Result<Watermark, Failure> {
        let started_at = self.coordinator.env.clock.monotonic();
        sleep(PROVISIONAL_SWEEP_DELAY).await;
        let erased = self.load_own_progress().await?.erased;
        let noticed = self.finished_by_all_nodes(|progress| &progress.noticed).await?;
        let is_final_sweep_near = noticed.covers_all(&known) && self.has_writes_of_all_nodes(started_at);
        if is_final_sweep_near || erased.covers_all(&known) {
            return Ok(erased);
        }
        let _exclusive = self.tracker.sweep_lock.lock().await;
        self.sweep_erased_data(SweepKind::Provisional, self.engine.trusted_wall_ms()?).await?;
        Ok(known)
    }

    async fn sweep_finally(self) -> Result<Watermark, Failure> {
        let enforced = self.finished_by_all_nodes(|progress| &progress.enforced).await?;
        let erased = self.load_own_progress().await?.erased;
        if erased.covers_all(&enforced) {
            return Ok(erased);
        }
        // Retries keep this time, so that a user's new logins cannot prolong the round.
        let enforced_ms = self.engine.trusted_wall_ms()?;
        loop {
            let layout_version = self.wait_for_writes_of_all_nodes().await;
            let _exclusive = self.tracker.sweep_lock.lock().await;
            let started_at = self.coordinator.env.clock.monotonic();
            let swept = self.sweep_erased_data(SweepKind::Final, enforced_ms).await.inspect_err(log_retry);
            let is_complete = swept.is_ok()
                && self.coordinator.router.membership().layout.newest_version() == layout_version;
            if is_complete {
                self.report_progress(|progress| progress.erased.merge(&enforced)).await?;
            }
            // A steady stream of erasures must not keep the node scanning all the time.
            sleep(self.coordinator.env.clock.monotonic().saturating_sub(started_at)).await;
            if is_complete {
                return Ok(enforced);
            }
            sleep(ROUND_PAUSE).await;
        }
    }

    /// Until its sweep, another node can still copy erased data into this node's log, for example by pruning a list.
    async fn schedule_purges(self) -> Result<Watermark, Failure> {
        let erased = self.finished_by_all_nodes(|progress| &progress.erased).await?;
        let erased = self.settle_erasures(&erased).await?;
        if !self.load_own_progress().await?.scheduled_purges().covers_all(&erased) {
            self.wait_for_writes_of_all_nodes().await;
            let now_ms = self.engine.trusted_wall_ms()?;
            self.report_progress(|progress| progress.schedule_purge(&erased, now_ms)).await?;
        }
        Ok(erased)
    }

    async fn finish_purges(self) -> Result<Watermark, Failure> {
        self.report_progress(|progress| progress.finish_purges(self.engine.maintenance().purged_until_ms()))
            .await?;
        Ok(self.load_own_progress().await?.purged)
    }

    async fn finished_by_all_nodes(
        self,
        step: fn(&NodeProgress) -> &Watermark,
    ) -> Result<Watermark, Failure> {
        let all = self.load_all_progress().await?;
        Ok(Watermark::intersection(&all.iter().map(|(_, progress)| step(progress))))
    }

    /// Returns the version of the layout in which this node has caught up.
    async fn wait_for_writes_of_all_nodes(self) -> u64 {
        let started_at = self.coordinator.env.clock.monotonic();
        loop {
            let layout_version = self.coordinator.router.membership().layout.version;
            if self.has_writes_of_all_nodes(started_at) {
                return layout_version;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns whether this node has every write that the replicas of its partitions had at the monotonic time `as_of`,
    /// and has handed over all other partitions.
    fn has_writes_of_all_nodes(self, as_of: Duration) -> bool {
        let is_settled = |partition| {
            if self.coordinator.router.serves_partition(partition) {
                self.coordinator.replica_client.fresh_as_of(partition).values().all(|at| *at >= Some(as_of))
            } else {
                !self.engine.maintenance().has_partition_data(partition)
            }
        };
        let mut partitions = (0..=self.coordinator.policy_and_principal_partition().0).rev().map(Partition);
        self.coordinator.router.membership().layout.next.is_none() && partitions.all(is_settled)
    }
}

fn log_retry(failure: &Failure) {
    sojourn_base::debug!(reason = failure.reason().as_str(), "cannot advance the erasures; retrying");
}
