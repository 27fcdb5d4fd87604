//! How fast a client calls: as a leaky bucket that holds the calls of one second, and by its calls under way.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

const SECOND_NS: u64 = 1_000_000_000;

#[derive(Default)]
pub(super) struct Pace {
    /// When the bucket will be empty, in nanoseconds of the monotonic clock.
    empty_ns: AtomicU64,
    under_way: AtomicU32,
}

/// Counts as a call under way until it is dropped.
pub(crate) struct UnderWay<'a>(&'a AtomicU32);

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Pace {
    /// None if so many calls are under way already.
    pub(super) fn enter(&self, most: u32) -> Option<UnderWay<'_>> {
        let add = |calls| (calls < most).then(|| calls + 1);
        self.under_way.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).ok()?;
        Some(UnderWay(&self.under_way))
    }

    /// Takes one call, of so many a second.
    ///
    /// # Errors
    /// After how long there is room for one.
    pub(super) fn take(&self, now: Duration, most_per_second: u32) -> Result<(), Duration> {
        let now_ns = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
        let each_ns = SECOND_NS / u64::from(most_per_second.max(1));
        let full_ns = now_ns.saturating_add(SECOND_NS);
        let add = |empty_ns: u64| {
            let empty_ns = empty_ns.max(now_ns).saturating_add(each_ns);
            (empty_ns <= full_ns).then_some(empty_ns)
        };
        let taken = self.empty_ns.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add);
        taken.map(drop).map_err(|empty_ns| {
            Duration::from_nanos(empty_ns.saturating_add(each_ns).saturating_sub(full_ns))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn so_many_a_second_pass_whatever_came_before() {
        let pace = Pace::default();
        for second in [100, 101, 500] {
            let now = Duration::from_secs(second);
            assert_eq!((0..1_000).filter(|_| pace.take(now, 50).is_ok()).count(), 50, "{second}");
            assert_eq!(pace.take(now, 50), Err(Duration::from_millis(20)));
        }
        assert!(pace.take(Duration::from_millis(500_020), 50).is_ok());
        assert!(pace.take(Duration::from_millis(500_021), 50).is_err());
    }
}
