//! How long calls have taken, by kind and outcome, as histograms that many threads add to at once.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The upper bounds of the buckets, in microseconds: from an answer out of memory to a call that gave up.
pub const BOUNDS_US: [u64; 15] = [
    50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    5_000_000,
];

/// Kinds of calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "they are named like the calls")]
pub enum Method {
    BatchGet,
    Create,
    Get,
    Receipt,
    Revoke,
    Rotate,
    Touch,
    Update,
}

/// All kinds in their order, with the names that metrics give them.
const METHODS: [(Method, &str); 8] = [
    (Method::BatchGet, "batch_get"),
    (Method::Create, "create"),
    (Method::Get, "get"),
    (Method::Receipt, "receipt"),
    (Method::Revoke, "revoke"),
    (Method::Rotate, "rotate"),
    (Method::Touch, "touch"),
    (Method::Update, "update"),
];

impl Method {
    /// As metrics and traces have it.
    #[must_use]
    pub fn name(self) -> &'static str {
        METHODS[self as usize].1
    }
}

/// One histogram. Its last bucket has no bound.
#[derive(Debug, Default)]
struct Histogram {
    counts: [AtomicU64; BOUNDS_US.len() + 1],
    sum_us: AtomicU64,
}

/// A histogram at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    /// The name of their method.
    pub method: &'static str,
    /// Whether the calls succeeded.
    pub succeeded: bool,
    /// Calls in each bucket alone.
    pub counts: [u64; BOUNDS_US.len() + 1],
    /// Of all calls together, in microseconds.
    pub sum_us: u64,
}

/// The histograms of a node.
#[derive(Debug, Default)]
pub struct Durations {
    /// Of calls that failed, and of those that succeeded.
    methods: [[Histogram; 2]; METHODS.len()],
}

impl Durations {
    /// Counts a call.
    pub fn add(&self, method: Method, succeeded: bool, duration: Duration) {
        self.add_many(method, succeeded, duration, 1);
    }

    /// Counts calls that took the same time.
    pub fn add_many(&self, method: Method, succeeded: bool, each: Duration, calls: u32) {
        let us = |duration: Duration| u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        let histogram = &self.methods[method as usize][usize::from(succeeded)];
        let bucket = BOUNDS_US.partition_point(|bound| *bound < us(each));
        histogram.counts[bucket].fetch_add(calls.into(), Ordering::Relaxed);
        histogram.sum_us.fetch_add(us(each.saturating_mul(calls)), Ordering::Relaxed);
    }

    /// Calls of one kind that have succeeded.
    #[must_use]
    pub fn successes(&self, method: Method) -> u64 {
        let [_, succeeded] = &self.methods[method as usize];
        succeeded.counts.iter().map(|count| count.load(Ordering::Relaxed)).sum()
    }

    /// All histograms that have counted something.
    #[must_use]
    pub fn observed(&self) -> Vec<Observed> {
        let mut observed = Vec::new();
        for (method, name) in METHODS {
            for (succeeded, histogram) in [false, true].into_iter().zip(&self.methods[method as usize]) {
                let counts = std::array::from_fn(|index| histogram.counts[index].load(Ordering::Relaxed));
                let sum_us = histogram.sum_us.load(Ordering::Relaxed);
                if counts.iter().any(|count| *count > 0) {
                    observed.push(Observed { method: name, succeeded, counts, sum_us });
                }
            }
        }
        observed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_is_in_the_bucket_whose_bound_it_does_not_exceed() {
        let durations = Durations::default();
        for us in [50, 51, 6_000_000] {
            durations.add(Method::Get, true, Duration::from_micros(us));
        }
        durations.add(Method::Get, false, Duration::ZERO);
        let [failed, succeeded] = &durations.observed()[..] else { panic!("two have counted") };
        assert_eq!((failed.counts[0], failed.succeeded), (1, false));
        assert_eq!((succeeded.counts[0], succeeded.counts[1]), (1, 1));
        assert_eq!((succeeded.counts[BOUNDS_US.len()], succeeded.sum_us), (1, 6_000_101));
    }
}
