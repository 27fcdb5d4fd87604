//! A lock-free rate limiter, based on the generic cell rate algorithm.
//!
//! The caller passes the time and the rate to every call, so the simulator controls the clock and a reloaded limit
//! takes effect immediately.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const NANOSECONDS_PER_SECOND: u64 = 1_000_000_000;

/// A lock-free rate limiter, modeled as a leaky bucket: each event adds to the bucket, which drains at the
/// allowed rate.
#[derive(Debug, Default)]
pub struct RateLimiter {
    /// The time at which the leaky bucket will have drained completely, in nanoseconds of the monotonic
    /// clock.
    bucket_empty_at_ns: AtomicU64,
}

impl RateLimiter {
    /// Admits one event if that stays within a rate of `per_second`. Bursts of up to `burst_s` seconds' worth
    /// of events are allowed.
    ///
    /// # Errors
    /// Returns how long to wait until an event would be admitted.
    pub fn try_acquire(&self, now: Duration, per_second: u32, burst_s: u64) -> Result<(), Duration> {
        let full_ns = burst_window_end_ns(now, burst_s);
        let with_event = |empty_at_ns| next_bucket_empty_time_ns(empty_at_ns, now, per_second, 1);
        let add_if_room = |empty_at_ns| Some(with_event(empty_at_ns)).filter(|later_ns| *later_ns <= full_ns);
        self.bucket_empty_at_ns
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, add_if_room)
            .map(drop)
            .map_err(|empty_at_ns| Duration::from_nanos(with_event(empty_at_ns) - full_ns))
    }

    /// Returns whether [`Self::try_acquire`] would admit an event, without counting one.
    pub fn has_capacity(&self, now: Duration, per_second: u32, burst_s: u64) -> bool {
        let empty_at_ns = self.bucket_empty_at_ns.load(Ordering::Relaxed);
        next_bucket_empty_time_ns(empty_at_ns, now, per_second, 1) <= burst_window_end_ns(now, burst_s)
    }

    /// Counts events that have already happened, even if they exceed the rate limit. Any excess delays later
    /// events.
    pub fn record_past_events(&self, now: Duration, per_second: u32, events: u64) {
        let add = |empty_at_ns| Some(next_bucket_empty_time_ns(empty_at_ns, now, per_second, events));
        let _ = self.bucket_empty_at_ns.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add);
    }
}

/// Returns when the leaky bucket would be empty if `events` more events were added at `now`. The result is a
/// monotonic clock reading in nanoseconds.
fn next_bucket_empty_time_ns(empty_at_ns: u64, now: Duration, per_second: u32, events: u64) -> u64 {
    let interval_ns = NANOSECONDS_PER_SECOND / u64::from(per_second.max(1));
    empty_at_ns.max(to_nanoseconds(now)).saturating_add(interval_ns.saturating_mul(events))
}

/// Returns the time `burst_s` seconds after `now`, in nanoseconds. The rate limiter admits an event only if
/// its leaky bucket would still drain by that time.
fn burst_window_end_ns(now: Duration, burst_s: u64) -> u64 {
    to_nanoseconds(now).saturating_add(burst_s * NANOSECONDS_PER_SECOND)
}

fn to_nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admits_the_rate_regardless_of_idle_time() {
        let limiter = RateLimiter::default();
        for second in [100, 101, 500] {
            let now = Duration::from_secs(second);
            assert_eq!(
                (0..1_000).filter(|_| limiter.try_acquire(now, 50, 1).is_ok()).count(),
                50,
                "{second}"
            );
            assert_eq!(limiter.try_acquire(now, 50, 1), Err(Duration::from_millis(20)));
        }
        assert!(limiter.try_acquire(Duration::from_millis(500_020), 50, 1).is_ok());
        assert!(limiter.try_acquire(Duration::from_millis(500_021), 50, 1).is_err());
    }

    #[test]
    fn a_debit_delays_later_events() {
        let limiter = RateLimiter::default();
        limiter.record_past_events(Duration::ZERO, 50, 149);
        assert_eq!(limiter.try_acquire(Duration::ZERO, 50, 1), Err(Duration::from_secs(2)));
        assert!(limiter.try_acquire(Duration::from_secs(2), 50, 1).is_ok());
    }

    #[test]
    fn capacity_allows_a_burst_and_then_the_steady_rate() {
        let limiter = RateLimiter::default();
        let admit = |now_ms: u64| {
            let now = Duration::from_millis(now_ms);
            let has_capacity = limiter.has_capacity(now, 100, 1);
            if has_capacity {
                limiter.record_past_events(now, 100, 1);
            }
            has_capacity
        };
        assert_eq!((0..1_000).filter(|_| admit(5_000)).count(), 100);
        assert_eq!((0..1_000).filter(|_| admit(5_050)).count(), 5);
        assert_eq!((0..1_000).filter(|_| admit(60_000)).count(), 100);
    }
}
