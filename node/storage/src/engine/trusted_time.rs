//! The engine's access to the wall clock, subject to the verdict that `clock` tracks.

use tokio::sync::watch;

use super::Engine;
use super::clock::{ClockError, ClockSkewCheckResult};
use super::shared::EngineShared;

impl Engine {
    /// Sets the result of the latest comparison between this node's clock and its peers' clocks.
    pub fn set_clock_verdict(&self, verdict: ClockSkewCheckResult) {
        self.shared.wall_clock_validator.set_clock_skew_check_result(verdict);
    }

    /// Returns this node's wall clock minus the median of all nodes' clocks, in milliseconds.
    ///
    /// Prefer this method to borrowing the value from `subscribe_to_clock_skew_checks`. A borrow keeps the channel locked,
    /// which can deadlock with the task that updates the channel while it holds other locks.
    #[must_use]
    pub fn clock_offset_ms(&self) -> i64 {
        self.shared.wall_clock_validator.comparison_result_sender.borrow().offset_ms
    }

    /// Subscribes to the results of comparing this node's clock with its peers' clocks.
    #[must_use]
    pub fn subscribe_to_clock_skew_checks(&self) -> watch::Receiver<ClockSkewCheckResult> {
        self.shared.wall_clock_validator.comparison_result_sender.subscribe()
    }

    /// Returns the latest wall clock time that was recorded on disk before this startup, in milliseconds
    /// since the Unix epoch, or 0 if there is none.
    #[must_use]
    pub fn latest_wall_ms_before_startup(&self) -> u64 {
        self.shared.latest_wall_ms_before_startup
    }

    /// Returns the current wall clock time for expiry checks, in milliseconds since the Unix epoch.
    ///
    /// # Errors
    /// Returns [`ClockError`] if the clock cannot be trusted.
    pub fn trusted_wall_ms(&self) -> Result<u64, ClockError> {
        self.shared.trusted_wall_ms()
    }
}

impl EngineShared {
    pub(super) fn trusted_wall_ms(&self) -> Result<u64, ClockError> {
        self.wall_clock_validator.trusted_wall_ms(self.env.clock.now())
    }

    /// Returns the wall clock time in milliseconds if it is reliable enough for deleting expired records.
    /// That requires a clock that agrees with the majority of nodes, or a single-node cluster.
    pub(super) fn wall_ms_if_safe_for_deletion(&self) -> Option<u64> {
        self.wall_clock_validator.wall_ms_if_safe_for_deletion(self.env.clock.now())
    }
}
