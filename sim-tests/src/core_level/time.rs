//! The true time of a simulation, without any node's clock skew. It is tokio's paused clock, measured from
//! the start of the run.

use std::time::Duration;

use tokio::time::Instant;

/// Measures simulated time since the start of the run.
#[derive(Clone, Copy, Debug)]
pub(super) struct SimTime {
    started_at: Instant,
}

impl SimTime {
    /// Starts measuring at the current instant.
    #[allow(clippy::disallowed_methods, reason = "this is the seam")]
    pub(super) fn start() -> Self {
        Self { started_at: Instant::now() }
    }

    #[allow(clippy::disallowed_methods, reason = "this is the seam")]
    pub(super) fn elapsed(self) -> Duration {
        Instant::now().saturating_duration_since(self.started_at)
    }

    pub(super) fn now_us(self) -> u64 {
        u64::try_from(self.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    pub(super) fn instant_at(self, at_us: u64) -> Instant {
        self.started_at + Duration::from_micros(at_us)
    }
}
