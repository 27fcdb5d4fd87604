//! Slows down writes that would fill the disk faster than its usage is measured and reported.
//!
//! Otherwise, the log could take the last free space before any write is rejected. Only a checkpoint frees the log, and
//! it needs space too.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use sojourn_base::env::Clock;

/// Local writes may log the remaining space in this many seconds. Each logged byte takes about as much again in the
/// database, and a restriction takes up to a second to apply.
const LOCAL_SECONDS_TO_FILL: u64 = 12;
/// This is twice what two other replicas send, so that a region slows down before one of its nodes lags.
const REPLICATED_SECONDS_TO_FILL: u64 = 3;
/// Some writes must get through even if no space remains, because replicated logouts are paced too.
const REMAINING_BYTES_MIN: u64 = 12 << 20;
/// No node writes fast enough to need pacing from this much remaining space.
const AMPLE_BYTES: u64 = 8 << 30;
/// How far writes may be ahead of their pace. A write that has to wait sleeps half as long.
const BURST: Duration = Duration::from_millis(100);

/// Local and replicated writes have separate paces, so that neither can starve the other.
pub(in crate::engine) struct WritePacing {
    pub(in crate::engine) local: Pace,
    pub(in crate::engine) replicated: Pace,
}

impl Default for WritePacing {
    fn default() -> Self {
        Self { local: Pace::new(LOCAL_SECONDS_TO_FILL), replicated: Pace::new(REPLICATED_SECONDS_TO_FILL) }
    }
}

impl WritePacing {
    /// Starts a new period, after a measurement of the disk.
    pub(in crate::engine) fn restart(&self, now: Duration, remaining_bytes: u64) {
        self.local.restart(now, remaining_bytes);
        self.replicated.restart(now, remaining_bytes);
    }
}

/// The values are only a heuristic for admission, so they need not be updated together.
#[derive(Default)]
pub(in crate::engine) struct Pace {
    seconds_to_fill: u64,
    /// 0 means no limit.
    bytes_per_second: AtomicU64,
    started_at_ms: AtomicU64,
    logged_bytes: AtomicU64,
}

impl Pace {
    fn new(seconds_to_fill: u64) -> Self {
        Self { seconds_to_fill, ..Self::default() }
    }

    fn restart(&self, now: Duration, remaining_bytes: u64) {
        let rate = remaining_bytes.max(REMAINING_BYTES_MIN) / self.seconds_to_fill;
        self.logged_bytes.store(0, Ordering::Relaxed);
        self.started_at_ms.store(now.as_millis() as u64, Ordering::Relaxed);
        self.bytes_per_second.store(if remaining_bytes < AMPLE_BYTES { rate } else { 0 }, Ordering::Relaxed);
    }

    pub(in crate::engine) fn add_logged_bytes(&self, bytes: usize) {
        if self.bytes_per_second.load(Ordering::Relaxed) != 0 {
            self.logged_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        }
    }

    /// Calls `now` only while there is a limit.
    pub(super) fn is_exceeded(&self, now: impl FnOnce() -> Duration) -> bool {
        let logged_bytes = self.logged_bytes.load(Ordering::Relaxed);
        let Some(due_ms) = (logged_bytes * 1_000).checked_div(self.bytes_per_second.load(Ordering::Relaxed))
        else {
            return false;
        };
        Duration::from_millis(self.started_at_ms.load(Ordering::Relaxed) + due_ms) > now() + BURST
    }

    pub(super) async fn wait(&self, clock: &dyn Clock) {
        while self.is_exceeded(|| clock.monotonic()) {
            tokio::time::sleep(BURST / 2).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pace_follows_the_remaining_space() {
        let start = Duration::from_secs(7);
        // Returns whether each kind of write must wait a second after it has logged this much.
        let must_wait = |remaining_mib: u64, logged_mib: usize| {
            let pacing = WritePacing::default();
            pacing.restart(start, remaining_mib << 20);
            [pacing.local, pacing.replicated].map(|pace| {
                pace.add_logged_bytes(logged_mib << 20);
                pace.is_exceeded(|| start + Duration::from_secs(1) - BURST)
            })
        };
        assert_eq!(must_wait(120, 10), [false, false]);
        assert_eq!(must_wait(120, 11), [true, false]);
        assert_eq!(must_wait(120, 41), [true, true]);
        assert_eq!(must_wait(0, 1), [false, false]);
        assert_eq!(must_wait(AMPLE_BYTES >> 20, 100_000), [false, false]);
    }
}
