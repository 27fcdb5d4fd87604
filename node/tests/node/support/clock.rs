//! A clock that tests can set.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use sojourn_node::env::{Clock, SystemClock};

/// The system clock, with a wall time that the test can step forward or backward.
pub(crate) struct SteppedClock {
    system: SystemClock,
    pub(crate) offset_ms: AtomicI64,
}

impl Default for SteppedClock {
    fn default() -> Self {
        Self { system: SystemClock::new(), offset_ms: AtomicI64::new(0) }
    }
}

impl Clock for SteppedClock {
    fn wall_ms(&self) -> u64 {
        self.system.wall_ms().saturating_add_signed(self.offset_ms.load(Ordering::Relaxed))
    }

    fn monotonic(&self) -> Duration {
        self.system.monotonic()
    }
}
