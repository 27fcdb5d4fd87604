//! Measures how long the log writer has been waiting for the disk.

use std::time::Duration;

use super::Engine;
use super::shared::EngineShared;

impl Engine {
    /// Unstable. Returns how long the current log write or sync has been outstanding, or zero if there is none.
    #[doc(hidden)]
    #[must_use]
    pub fn log_write_age(&self) -> Duration {
        let started_at = *self.shared.log_write_started_at.lock();
        started_at.map_or(Duration::ZERO, |at| self.shared.env.clock.monotonic().saturating_sub(at))
    }

    /// Unstable. Returns whether the log's buffer has room for more than touches and logouts.
    #[doc(hidden)]
    #[must_use]
    pub fn has_spare_log_buffer(&self) -> bool {
        self.shared.log.disk_and_unwritten_bytes().1 < self.shared.config.log_pending_bytes_max
    }
}

impl EngineShared {
    pub(super) async fn time_log_write<T>(&self, write: impl Future<Output = T>) -> T {
        *self.log_write_started_at.lock() = Some(self.env.clock.monotonic());
        let outcome = write.await;
        *self.log_write_started_at.lock() = None;
        outcome
    }
}
