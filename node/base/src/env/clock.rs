//! The clock abstraction, and its implementation with the system clocks.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use super::cpu::process_cpu_us;

/// A reading of both the monotonic clock and the wall clock at the same instant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockReading {
    /// The monotonic time, from [`Clock::monotonic`].
    pub monotonic: Duration,
    /// The wall-clock time in milliseconds since the Unix epoch, from [`Clock::wall_ms`].
    pub wall_ms: u64,
}

impl ClockReading {
    /// Returns the wall-clock time minus the monotonic time, in milliseconds. The result changes only if a
    /// clock jumps or drifts.
    #[must_use]
    pub fn wall_minus_monotonic_ms(&self) -> i64 {
        let millis = |time: u128| i64::try_from(time).unwrap_or(i64::MAX);
        millis(self.wall_ms.into()).saturating_sub(millis(self.monotonic.as_millis()))
    }
}

/// A node's source of wall-clock, monotonic and CPU time.
pub trait Clock: Send + Sync + 'static {
    /// Returns the milliseconds since the Unix epoch. The value may jump forward or backward.
    fn wall_ms(&self) -> u64;

    /// Returns the time since an arbitrary fixed point. The value never decreases.
    fn monotonic(&self) -> Duration;

    /// Reads both the monotonic clock and the wall clock.
    fn now(&self) -> ClockReading {
        ClockReading { monotonic: self.monotonic(), wall_ms: self.wall_ms() }
    }

    /// Returns the CPU time that the process has used so far in microseconds, or 0 if it is unavailable.
    fn cpu_us(&self) -> u64 {
        0
    }
}

/// The operating system's clocks.
#[derive(Debug)]
pub struct SystemClock {
    started_at: Instant,
}

impl SystemClock {
    /// Creates a clock whose monotonic time starts at zero.
    #[must_use]
    #[allow(clippy::disallowed_methods, reason = "this is the seam")]
    pub fn new() -> Self {
        Self { started_at: Instant::now() }
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for SystemClock {
    #[allow(clippy::disallowed_methods, reason = "this is the seam")]
    fn wall_ms(&self) -> u64 {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
    }

    fn monotonic(&self) -> Duration {
        self.started_at.elapsed()
    }

    fn cpu_us(&self) -> u64 {
        process_cpu_us()
    }
}
