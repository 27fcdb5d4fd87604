//! The wall clock and the monotonic clock of one simulated host.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_node::env::Clock;

use crate::internal::record::START_UNIX_MS;
use crate::internal::recorder::SharedRecorder;

/// A host's clocks. The wall clock can be skewed, but the monotonic clock is always correct.
pub(crate) struct HostClock {
    recorder: SharedRecorder,
    skew: Mutex<ClockSkew>,
    backdated_ms: AtomicU64,
    skipped_ms: AtomicU64,
}

/// The offset and drift of a host's wall clock, relative to true simulated time.
#[derive(Clone, Copy, Default)]
struct ClockSkew {
    offset_ms: i64,
    drift_ppm: i32,
    drift_started_at_ms: u64,
    was_clock_read_since_skew_changed: bool,
}

impl HostClock {
    /// Creates a clock that is `offset_ms` milliseconds ahead of true time.
    pub(crate) fn new(recorder: SharedRecorder, offset_ms: i64) -> Arc<Self> {
        let skew = ClockSkew { offset_ms, ..ClockSkew::default() };
        Arc::new(Self {
            recorder,
            skew: Mutex::new(skew),
            backdated_ms: AtomicU64::new(0),
            skipped_ms: AtomicU64::new(0),
        })
    }

    /// Starts the wall clock `by_ms` milliseconds before the usual date. This does not count as skew.
    pub(crate) fn backdate(&self, by_ms: u64) {
        self.backdated_ms.store(by_ms, Ordering::Relaxed);
    }

    /// Advances both clocks without simulating the time in between.
    pub(crate) fn skip(&self, by_ms: u64) {
        self.skipped_ms.fetch_add(by_ms, Ordering::Relaxed);
    }

    /// Moves the wall clock by `by_ms` milliseconds. A negative value moves it backward.
    pub(crate) fn shift_wall_clock(&self, by_ms: i64) {
        let mut skew = self.skew.lock();
        skew.offset_ms += by_ms;
        skew.was_clock_read_since_skew_changed = false;
    }

    /// Sets the wall clock's drift rate, in parts per million. The offset from earlier drift is kept.
    pub(crate) fn set_drift_ppm(&self, ppm: i32) {
        let now_ms = self.elapsed_ms();
        let mut skew = self.skew.lock();
        skew.offset_ms = skew.offset_including_drift_ms(now_ms);
        (skew.drift_ppm, skew.drift_started_at_ms, skew.was_clock_read_since_skew_changed) =
            (ppm, now_ms, false);
    }

    /// Sets the offset from true time and stops any drift.
    pub(crate) fn set_offset_ms(&self, offset_ms: i64) {
        *self.skew.lock() = ClockSkew { offset_ms, ..ClockSkew::default() };
    }

    /// Returns wall time minus true time, in milliseconds.
    pub(crate) fn offset_ms(&self) -> i64 {
        self.skew.lock().offset_including_drift_ms(self.elapsed_ms())
    }

    /// Returns whether the wall clock has been read since its offset or drift was last changed.
    pub(crate) fn was_read_since_skew_changed(&self) -> bool {
        self.skew.lock().was_clock_read_since_skew_changed
    }

    fn elapsed_ms(&self) -> u64 {
        u64::try_from(self.monotonic().as_millis()).unwrap_or(u64::MAX)
    }
}

impl ClockSkew {
    fn offset_including_drift_ms(&self, now_ms: u64) -> i64 {
        let drifted_ms = i64::try_from(now_ms.saturating_sub(self.drift_started_at_ms)).unwrap_or(i64::MAX);
        self.offset_ms + drifted_ms.saturating_mul(self.drift_ppm.into()) / 1_000_000
    }
}

impl Clock for HostClock {
    fn wall_ms(&self) -> u64 {
        let now_ms = self.elapsed_ms();
        let mut skew = self.skew.lock();
        skew.was_clock_read_since_skew_changed = true;
        (START_UNIX_MS - self.backdated_ms.load(Ordering::Relaxed) + now_ms)
            .saturating_add_signed(skew.offset_including_drift_ms(now_ms))
    }

    /// Returns the simulated time since the start of the run. While a host is being dropped, the `turmoil`
    /// simulator's clock is unavailable, so this returns the event recorder's last known time instead.
    fn monotonic(&self) -> Duration {
        let recorder_time = Duration::from_micros(self.recorder.now_us());
        turmoil::in_simulation().then(turmoil::sim_elapsed).flatten().unwrap_or(recorder_time)
            + Duration::from_millis(self.skipped_ms.load(Ordering::Relaxed))
    }
}
