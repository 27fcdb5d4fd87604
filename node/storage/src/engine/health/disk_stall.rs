//! Measures how long writes have been waiting for the disk.

use std::time::Duration;

use super::HealthMonitor;
use crate::engine::shared::EngineShared;

/// How long writes may wait before the disk counts as stalled.
const DISK_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long reads must make no progress before logouts and merges stop waiting for them. Neighbors tolerate this delay.
const READ_STALL_MIN: Duration = Duration::from_millis(200);

impl HealthMonitor {
    /// Returns whether the current log write is overdue, or a read that replicated writes wait for.
    #[must_use]
    pub fn is_disk_stalled(&self) -> bool {
        let is_log_stalled = self.log_write_age() > DISK_WAIT_MAX;
        let reads = self.shared.disk_read_queue.lock();
        is_log_stalled
            || reads.delays_merges && reads.stalled_for(self.shared.env.clock.monotonic()) > DISK_WAIT_MAX
    }

    /// Returns whether reads of uncached records have stopped making progress.
    #[must_use]
    pub fn are_reads_stalled(&self) -> bool {
        self.shared.disk_read_queue.lock().stalled_for(self.shared.env.clock.monotonic()) >= READ_STALL_MIN
    }

    /// Waits until [`Self::are_reads_stalled`].
    pub async fn wait_for_read_stall(&self) {
        self.shared.wait_for_read_stall().await;
    }

    /// Waits until the disk has completed or failed a new write. An idle node notices a stall only this way.
    pub async fn probe_disk(&self) {
        // The engine reports a failure itself.
        let _ = self.shared.log.force_sync().await;
    }

    /// Returns how long the current log write or sync has been outstanding, or zero if there is none.
    #[must_use]
    pub fn log_write_age(&self) -> Duration {
        let started_at = *self.shared.log_write_started_at.lock();
        started_at.map_or(Duration::ZERO, |at| self.shared.env.clock.monotonic().saturating_sub(at))
    }

    /// Returns whether the log's buffer has room for more than touches and logouts.
    #[must_use]
    pub fn has_spare_log_buffer(&self) -> bool {
        self.shared.log.disk_and_unwritten_bytes().1 < self.shared.config.log_pending_bytes_max
    }
}

impl EngineShared {
    pub(in crate::engine) async fn wait_for_read_stall(&self) {
        loop {
            let stalled_for = self.disk_read_queue.lock().stalled_for(self.env.clock.monotonic());
            if stalled_for >= READ_STALL_MIN {
                return;
            }
            tokio::time::sleep(READ_STALL_MIN - stalled_for).await;
        }
    }

    pub(in crate::engine) async fn time_log_write<T>(&self, write: impl Future<Output = T>) -> T {
        *self.log_write_started_at.lock() = Some(self.env.clock.monotonic());
        let outcome = write.await;
        *self.log_write_started_at.lock() = None;
        outcome
    }
}
