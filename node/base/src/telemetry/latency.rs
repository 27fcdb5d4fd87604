//! Lock-free request latency histograms, by method and outcome.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The inclusive upper bounds of the latency histogram's buckets, in microseconds. They cover everything from
/// an in-memory read to a request that timed out.
pub const LATENCY_BUCKET_BOUNDS_US: [u64; 15] = [
    50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    5_000_000,
];

/// The request methods for which latency is recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "they are named like the calls")]
pub enum RequestMethod {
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
const METHOD_LABELS: [(RequestMethod, &str); 8] = [
    (RequestMethod::BatchGet, "batch_get"),
    (RequestMethod::Create, "create"),
    (RequestMethod::Get, "get"),
    (RequestMethod::Receipt, "receipt"),
    (RequestMethod::Revoke, "revoke"),
    (RequestMethod::Rotate, "rotate"),
    (RequestMethod::Touch, "touch"),
    (RequestMethod::Update, "update"),
];

impl RequestMethod {
    /// Returns the method's name in metrics and traces, such as `batch_get`.
    #[must_use]
    pub fn name(self) -> &'static str {
        METHOD_LABELS[self as usize].1
    }
}

/// A latency histogram. Its last bucket has no upper bound.
#[derive(Debug, Default)]
struct Histogram {
    bucket_counts: [AtomicU64; LATENCY_BUCKET_BOUNDS_US.len() + 1],
    sum_us: AtomicU64,
}

/// A snapshot of the latency histogram for one method and outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistogramSnapshot {
    /// The method's name, such as `get`.
    pub method: &'static str,
    /// `true` if this histogram counts successful requests, and `false` if it counts failed requests.
    pub succeeded: bool,
    /// The number of requests in each bucket. The counts are not cumulative.
    pub counts: [u64; LATENCY_BUCKET_BOUNDS_US.len() + 1],
    /// The total latency of all counted requests, in microseconds.
    pub sum_us: u64,
}

/// A node's request latency histograms. Each method has one for successful requests and one for failed
/// requests.
#[derive(Debug, Default)]
pub struct LatencyHistograms {
    /// Two histograms for each method: index 0 for failed requests, and index 1 for successful requests.
    histograms_by_method: [[Histogram; 2]; METHOD_LABELS.len()],
}

impl LatencyHistograms {
    /// Records the latency of one request.
    pub fn add(&self, method: RequestMethod, succeeded: bool, duration: Duration) {
        self.add_many(method, succeeded, duration, 1);
    }

    /// Records `request_count` requests that each took `latency`.
    pub fn add_many(&self, method: RequestMethod, succeeded: bool, latency: Duration, request_count: u32) {
        let to_micros = |duration: Duration| u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        let histogram = &self.histograms_by_method[method as usize][usize::from(succeeded)];
        let bucket = LATENCY_BUCKET_BOUNDS_US.partition_point(|bound| *bound < to_micros(latency));
        histogram.bucket_counts[bucket].fetch_add(request_count.into(), Ordering::Relaxed);
        histogram.sum_us.fetch_add(to_micros(latency.saturating_mul(request_count)), Ordering::Relaxed);
    }

    /// Returns the number of successful requests for `method`.
    #[must_use]
    pub fn successes(&self, method: RequestMethod) -> u64 {
        let [_, succeeded] = &self.histograms_by_method[method as usize];
        succeeded.bucket_counts.iter().map(|count| count.load(Ordering::Relaxed)).sum()
    }

    /// Returns a snapshot of every histogram that is not empty.
    #[must_use]
    pub fn snapshots(&self) -> Vec<HistogramSnapshot> {
        let mut observed = Vec::new();
        for (method, name) in METHOD_LABELS {
            for (succeeded, histogram) in
                [false, true].into_iter().zip(&self.histograms_by_method[method as usize])
            {
                let counts =
                    std::array::from_fn(|index| histogram.bucket_counts[index].load(Ordering::Relaxed));
                let sum_us = histogram.sum_us.load(Ordering::Relaxed);
                if counts.iter().any(|count| *count > 0) {
                    observed.push(HistogramSnapshot { method: name, succeeded, counts, sum_us });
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
    fn bucket_upper_bounds_are_inclusive() {
        let durations = LatencyHistograms::default();
        for us in [50, 51, 6_000_000] {
            durations.add(RequestMethod::Get, true, Duration::from_micros(us));
        }
        durations.add(RequestMethod::Get, false, Duration::ZERO);
        let [failed, succeeded] = &durations.snapshots()[..] else { panic!("expected two histograms") };
        assert_eq!((failed.counts[0], failed.succeeded), (1, false));
        assert_eq!((succeeded.counts[0], succeeded.counts[1]), (1, 1));
        assert_eq!((succeeded.counts[LATENCY_BUCKET_BOUNDS_US.len()], succeeded.sum_us), (1, 6_000_101));
    }
}
