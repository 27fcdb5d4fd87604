//! Lock-free request latency histograms, by method and outcome.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The inclusive upper bounds of the latency buckets, in microseconds. They range from an in-memory read to a
/// request that timed out.
pub const BOUNDS_US: [u64; 15] = [
    50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    5_000_000,
];

/// The request methods for which latency is recorded.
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

/// Every method with its metric label. The order must match `Method`, whose discriminant indexes this array.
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
    /// Returns the method's name in metrics and traces, such as `batch_get`.
    #[must_use]
    pub fn name(self) -> &'static str {
        METHODS[self as usize].1
    }
}

/// A latency histogram. Its last bucket has no upper bound.
#[derive(Debug, Default)]
struct Histogram {
    counts: [AtomicU64; BOUNDS_US.len() + 1],
    sum_us: AtomicU64,
}

/// A snapshot of the latency histogram for one method and outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    /// The method's name, such as `get`.
    pub method: &'static str,
    /// Whether this histogram counts successful requests or failed requests.
    pub succeeded: bool,
    /// The number of requests in each bucket. The counts are not cumulative.
    pub counts: [u64; BOUNDS_US.len() + 1],
    /// The total latency of all counted requests, in microseconds.
    pub sum_us: u64,
}

/// A node's request latency histograms, one for each method and outcome.
#[derive(Debug, Default)]
pub struct Durations {
    /// Two histograms for each method: index 0 for failed requests, and index 1 for successful requests.
    methods: [[Histogram; 2]; METHODS.len()],
}

impl Durations {
    /// Records the latency of one request.
    pub fn add(&self, method: Method, succeeded: bool, duration: Duration) {
        self.add_many(method, succeeded, duration, 1);
    }

    /// Records `request_count` requests that each took `latency`.
    pub fn add_many(&self, method: Method, succeeded: bool, each: Duration, calls: u32) {
        let us = |duration: Duration| u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        let histogram = &self.methods[method as usize][usize::from(succeeded)];
        let bucket = BOUNDS_US.partition_point(|bound| *bound < us(each));
        histogram.counts[bucket].fetch_add(calls.into(), Ordering::Relaxed);
        histogram.sum_us.fetch_add(us(each.saturating_mul(calls)), Ordering::Relaxed);
    }

    /// Returns the number of successful requests for `method`.
    #[must_use]
    pub fn successes(&self, method: Method) -> u64 {
        let [_, succeeded] = &self.methods[method as usize];
        succeeded.counts.iter().map(|count| count.load(Ordering::Relaxed)).sum()
    }

    /// Returns a snapshot of every histogram that is not empty.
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
