//! A node's simulated clock, which can be offset from true time, drift and jump.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_node::env::Clock;

use super::time::SimTime;
use crate::internal::record::START_UNIX_MS;

/// A node's wall and monotonic clocks. Faults change the wall clock, and the changes persist across restarts.
pub(super) struct NodeClock {
    true_time: SimTime,
    skew: Mutex<ClockSkew>,
    /// Whether a clock fault is active.
    is_fault_active: AtomicBool,
    /// Whether the node read the wall clock while the fault was active.
    was_read_during_fault: AtomicBool,
}

/// The offset and drift of a node's wall clock, relative to true simulated time.
#[derive(Clone, Copy)]
struct ClockSkew {
    offset_us: i64,
    drift_ppm: i64,
    drift_started_at_us: u64,
}

impl NodeClock {
    pub(super) fn new(true_time: SimTime, offset_ms: i64) -> Self {
        let state = ClockSkew { offset_us: offset_ms * 1_000, drift_ppm: 0, drift_started_at_us: 0 };
        let is_fault_active = AtomicBool::new(false);
        let was_read_during_fault = AtomicBool::new(false);
        Self { true_time, skew: Mutex::new(state), is_fault_active, was_read_during_fault }
    }

    /// Moves the wall clock by `by_ms` milliseconds. A negative value moves it backward.
    pub(super) fn shift_wall_clock(&self, by_ms: i64) {
        self.skew.lock().offset_us += by_ms * 1_000;
    }

    /// Sets the wall clock's drift rate, in parts per million. The offset from earlier drift is kept.
    pub(super) fn set_drift_ppm(&self, ppm: i32) {
        let now_us = self.true_time.now_us();
        let mut state = self.skew.lock();
        state.offset_us = state.offset_at_us(now_us);
        state.drift_started_at_us = now_us;
        state.drift_ppm = i64::from(ppm);
    }

    /// Sets the offset from true time and stops any drift.
    pub(super) fn set_offset_ms(&self, offset_ms: i64) {
        let mut state = self.skew.lock();
        *state = ClockSkew { offset_us: offset_ms * 1_000, drift_ppm: 0, drift_started_at_us: 0 };
    }

    /// Returns wall time minus true time, in milliseconds.
    pub(super) fn offset_ms(&self) -> i64 {
        self.skew.lock().offset_at_us(self.true_time.now_us()) / 1_000
    }

    /// Marks a clock fault as started or ended, and resets the flag that tracks whether the node has read the
    /// faulty clock.
    pub(super) fn set_fault_active(&self, is_faulted: bool) {
        self.is_fault_active.store(is_faulted, Ordering::Relaxed);
        self.was_read_during_fault.store(false, Ordering::Relaxed);
    }

    /// Returns whether the node has read its wall clock since the current clock fault was injected.
    pub(super) fn was_read_during_fault(&self) -> bool {
        self.was_read_during_fault.load(Ordering::Relaxed)
    }

    /// Returns the node's wall clock time in Unix milliseconds, without side effects. In contrast, `wall_ms`
    /// also records whether the clock was read during an injected clock fault.
    pub(super) fn peek_wall_ms(&self) -> u64 {
        let now_us = self.true_time.now_us();
        let wall_us = i64::try_from(START_UNIX_MS * 1_000 + now_us).unwrap_or(i64::MAX);
        let wall_us = wall_us.saturating_add(self.skew.lock().offset_at_us(now_us));
        u64::try_from(wall_us).unwrap_or_default() / 1_000
    }
}

impl ClockSkew {
    fn offset_at_us(self, now_us: u64) -> i64 {
        let since_us = i64::try_from(now_us.saturating_sub(self.drift_started_at_us)).unwrap_or(i64::MAX);
        self.offset_us + since_us / 1_000 * self.drift_ppm / 1_000
    }
}

impl Clock for NodeClock {
    fn wall_ms(&self) -> u64 {
        if self.is_fault_active.load(Ordering::Relaxed) {
            self.was_read_during_fault.store(true, Ordering::Relaxed);
        }
        self.peek_wall_ms()
    }

    fn monotonic(&self) -> Duration {
        self.true_time.elapsed()
    }
}
