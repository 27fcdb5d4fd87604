//! The bounds that follow from the tolerated clock skew.
//!
//! `clock_offset_max_ms` limits a clock's distance from the cluster's median, so two trusted clocks can differ by
//! twice that.

use sojourn_model::session::hlc::timestamp_from_wall_ms;

use super::shared::EngineShared;
use super::{Engine, EngineConfig};

/// A replicated timestamp that is too far ahead of this node's clock.
pub(super) struct NotDueYet {
    /// The wall clock time from which the timestamp is accepted.
    pub(super) due_at_ms: u64,
}

impl EngineConfig {
    /// Returns how far two trusted clocks can be apart.
    pub(super) fn clock_spread_max_ms(&self) -> u64 {
        self.clock_offset_max_ms.saturating_mul(2)
    }

    /// Returns how far a trusted node's timestamp can be ahead of another's clock. The writer's clock can be ahead
    /// by the spread, and its hybrid logical clock by as much again. The second half also covers the error with
    /// which the nodes estimate the median.
    pub(super) fn timestamp_lead_max_ms(&self) -> u64 {
        self.clock_spread_max_ms().saturating_mul(2)
    }
}

impl Engine {
    /// Unstable. Returns how far a trusted node's time can be ahead of this node's clock, in milliseconds.
    #[doc(hidden)]
    #[must_use]
    pub fn peer_clock_lead_max_ms(&self) -> u64 {
        let config = self.config();
        let behind_median_ms = self.clock_offset_ms().min(0).unsigned_abs();
        let observed_ms = (self.highest_timestamp() >> 16).saturating_sub(self.shared.env.clock.wall_ms());
        let lead_ms = config.clock_offset_max_ms.saturating_add(behind_median_ms).max(observed_ms + 1);
        lead_ms.min(config.clock_spread_max_ms())
    }

    /// Unstable. Returns how far a trusted node's clock can be behind this node's, in milliseconds.
    #[doc(hidden)]
    #[must_use]
    pub fn peer_clock_lag_max_ms(&self) -> u64 {
        let config = self.config();
        let ahead_of_median_ms = self.clock_offset_ms().max(0).unsigned_abs();
        config.clock_offset_max_ms.saturating_add(ahead_of_median_ms).min(config.clock_spread_max_ms())
    }
}

impl EngineShared {
    /// Accepts a replicated timestamp, and advances the hybrid logical clock toward it.
    pub(super) fn accept_remote_timestamp(&self, hlc: u64, now_ms: u64) -> Result<(), NotDueYet> {
        let lead_max_ms = self.config.timestamp_lead_max_ms();
        let due_at_ms = (hlc >> 16).saturating_sub(lead_max_ms);
        // If the clock followed a wrong one all the way, slower peers would defer this node's own writes.
        let spread_end_ms = now_ms.saturating_add(self.config.clock_spread_max_ms());
        let is_beyond_spread = due_at_ms <= now_ms && hlc >> 16 > spread_end_ms;
        let followed = if is_beyond_spread { timestamp_from_wall_ms(spread_end_ms) } else { hlc };
        let observed = self.hybrid_clock.lock().observe_remote_timestamp(followed, now_ms, lead_max_ms);
        observed.map_err(|_| NotDueYet { due_at_ms })
    }
}
