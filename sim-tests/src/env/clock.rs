//! The wall clock and the monotonic clock of one simulated host.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_node::env::Clock;

use crate::record::{EPOCH_MS, Tale};

/// A host's clocks. The wall clock can be skewed, but the monotonic clock is always correct.
pub(crate) struct HostClock {
    tale: Tale,
    error: Mutex<WallError>,
}

/// How far a wall clock deviates from true time.
#[derive(Clone, Copy, Default)]
struct WallError {
    offset_ms: i64,
    drift_ppm: i32,
    drifts_since_ms: u64,
    is_read: bool,
}

impl HostClock {
    /// Creates a clock that is `offset_ms` milliseconds ahead of true time.
    pub(crate) fn new(tale: Tale, offset_ms: i64) -> Arc<Self> {
        let error = WallError { offset_ms, ..WallError::default() };
        Arc::new(Self { tale, error: Mutex::new(error) })
    }

    /// Moves the wall clock by `by_ms` milliseconds. A negative value moves it backward.
    pub(crate) fn step(&self, by_ms: i64) {
        let mut error = self.error.lock();
        error.offset_ms += by_ms;
        error.is_read = false;
    }

    /// Sets the drift rate in parts per million. The offset accumulated so far remains.
    pub(crate) fn drift(&self, ppm: i32) {
        let now_ms = self.elapsed_ms();
        let mut error = self.error.lock();
        error.offset_ms = error.at(now_ms);
        (error.drift_ppm, error.drifts_since_ms, error.is_read) = (ppm, now_ms, false);
    }

    /// Sets the offset from true time and stops any drift.
    pub(crate) fn set_offset_ms(&self, offset_ms: i64) {
        *self.error.lock() = WallError { offset_ms, ..WallError::default() };
    }

    /// Returns wall time minus true time, in milliseconds.
    pub(crate) fn offset_ms(&self) -> i64 {
        self.error.lock().at(self.elapsed_ms())
    }

    /// Returns whether the wall clock was read since it was last changed.
    pub(crate) fn is_read(&self) -> bool {
        self.error.lock().is_read
    }

    fn elapsed_ms(&self) -> u64 {
        u64::try_from(self.monotonic().as_millis()).unwrap_or(u64::MAX)
    }
}

impl WallError {
    fn at(&self, now_ms: u64) -> i64 {
        let drifted_ms = i64::try_from(now_ms.saturating_sub(self.drifts_since_ms)).unwrap_or(i64::MAX);
        self.offset_ms + drifted_ms.saturating_mul(self.drift_ppm.into()) / 1_000_000
    }
}

impl Clock for HostClock {
    fn wall_ms(&self) -> u64 {
        let now_ms = self.elapsed_ms();
        let mut error = self.error.lock();
        error.is_read = true;
        (EPOCH_MS + now_ms).saturating_add_signed(error.at(now_ms))
    }

    /// Returns the simulated time. While a host is being dropped, turmoil's clock is unavailable, so the
    /// recorder's time is used instead.
    fn monotonic(&self) -> Duration {
        let told = Duration::from_micros(self.tale.now_us());
        turmoil::in_simulation().then(turmoil::sim_elapsed).flatten().unwrap_or(told)
    }
}
