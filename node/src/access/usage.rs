//! What one client is using at this node: its request rate, its requests in flight and its connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

const SECOND_NS: u64 = 1_000_000_000;

#[derive(Default)]
pub(super) struct Usage {
    pub(super) requests: RateLimiter,
    /// Audit lines for denied requests.
    pub(super) denials: RateLimiter,
    pub(super) in_flight: Gauge,
    pub(super) redis_connections: Gauge,
}

/// A leaky bucket.
#[derive(Default)]
pub(super) struct RateLimiter {
    /// When the bucket will be empty, in nanoseconds of the monotonic clock.
    empty_ns: AtomicU64,
}

impl RateLimiter {
    /// Admits one event. The bucket holds the events of `burst_s` seconds.
    ///
    /// # Errors
    /// How long it takes until there is room for one.
    pub(super) fn take(&self, now: Duration, per_second: u32, burst_s: u64) -> Result<(), Duration> {
        let full_ns = nanoseconds(now).saturating_add(burst_s * SECOND_NS);
        let add =
            |empty_ns| Some(after(empty_ns, now, per_second, 1)).filter(|empty_ns| *empty_ns <= full_ns);
        let taken = self.empty_ns.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add);
        taken
            .map(drop)
            .map_err(|empty_ns| Duration::from_nanos(after(empty_ns, now, per_second, 1) - full_ns))
    }

    /// Counts events that have already happened. The bucket may overflow, which delays the next ones.
    pub(super) fn debit(&self, now: Duration, per_second: u32, events: u64) {
        let add = |empty_ns| Some(after(empty_ns, now, per_second, events));
        let _ = self.empty_ns.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add);
    }
}

/// When a bucket will be empty after more events.
fn after(empty_ns: u64, now: Duration, per_second: u32, events: u64) -> u64 {
    let each_ns = SECOND_NS / u64::from(per_second.max(1));
    empty_ns.max(nanoseconds(now)).saturating_add(each_ns.saturating_mul(events))
}

fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[derive(Default)]
pub(super) struct Gauge(Arc<AtomicU32>);

/// Counts against a client's limit until it is dropped.
pub(crate) struct Counted(Arc<AtomicU32>);

impl Gauge {
    /// `None` if the limit is reached.
    pub(super) fn add(&self, limit: u32) -> Option<Counted> {
        let add = |count| (count < limit).then(|| count + 1);
        self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).ok()?;
        Some(Counted(self.0.clone()))
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn so_many_a_second_pass_whatever_came_before() {
        let limiter = RateLimiter::default();
        for second in [100, 101, 500] {
            let now = Duration::from_secs(second);
            assert_eq!((0..1_000).filter(|_| limiter.take(now, 50, 1).is_ok()).count(), 50, "{second}");
            assert_eq!(limiter.take(now, 50, 1), Err(Duration::from_millis(20)));
        }
        assert!(limiter.take(Duration::from_millis(500_020), 50, 1).is_ok());
        assert!(limiter.take(Duration::from_millis(500_021), 50, 1).is_err());
    }

    #[test]
    fn a_debit_delays_later_events() {
        let limiter = RateLimiter::default();
        limiter.debit(Duration::ZERO, 50, 149);
        assert_eq!(limiter.take(Duration::ZERO, 50, 1), Err(Duration::from_secs(2)));
        assert!(limiter.take(Duration::from_secs(2), 50, 1).is_ok());
    }
}
