//! Records request latencies and errors from concurrent workers.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hdrhistogram::Histogram;
use parking_lot::Mutex;

/// The number of latency histograms. Workers share them instead of having one each, so that memory usage does
/// not grow with the number of workers.
const HISTOGRAM_SHARD_COUNT: usize = 16;
/// The largest latency that a histogram can record, in microseconds. Longer latencies are clamped to it.
const RECORDABLE_LATENCY_US_MAX: u64 = 60_000_000;
const HISTOGRAM_SIGNIFICANT_DIGITS: u8 = 3;

/// Collects the latencies and errors of a workload's requests.
pub(super) struct LatencyRecorder {
    histogram_shards: Vec<Mutex<Histogram<u64>>>,
    error_count: AtomicU64,
    first_error: Mutex<Option<String>>,
}

/// The combined latencies and errors of all workers.
pub(super) struct LatenciesAndErrors {
    /// The latencies of successful requests, in microseconds.
    pub(super) latency_histogram_us: Histogram<u64>,
    /// The number of failed requests.
    pub(super) error_count: u64,
    /// The error message of the first failed request.
    pub(super) first_error: Option<String>,
}

impl LatencyRecorder {
    pub(super) fn new() -> Result<Self, hdrhistogram::CreationError> {
        let shards: Result<Vec<_>, _> =
            (0..HISTOGRAM_SHARD_COUNT).map(|_| new_latency_histogram().map(Mutex::new)).collect();
        Ok(Self { histogram_shards: shards?, error_count: AtomicU64::new(0), first_error: Mutex::default() })
    }

    /// Records the latency of a successful request, or counts a failed request.
    pub(super) fn record_outcome(&self, worker_index: usize, latency: Duration, outcome: Result<(), String>) {
        match outcome {
            Ok(()) => {
                let latency_us = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
                self.histogram_shards[worker_index % HISTOGRAM_SHARD_COUNT]
                    .lock()
                    .saturating_record(latency_us);
            }
            Err(error) => {
                self.error_count.fetch_add(1, Ordering::Relaxed);
                self.first_error.lock().get_or_insert(error);
            }
        }
    }

    /// Merges all workers' latencies into one histogram, and returns it with the error count and the first
    /// error message. That message is moved out of the recorder.
    pub(super) fn merge_shards(&self) -> Result<LatenciesAndErrors, hdrhistogram::CreationError> {
        let mut latency_histogram_us = new_latency_histogram()?;
        for shard in &self.histogram_shards {
            // All shards have the same bounds, so adding cannot fail.
            let _ = latency_histogram_us.add(&*shard.lock());
        }
        Ok(LatenciesAndErrors {
            latency_histogram_us,
            error_count: self.error_count.load(Ordering::Relaxed),
            first_error: self.first_error.lock().take(),
        })
    }
}

/// Creates an empty histogram for latencies from 1 µs to `RECORDABLE_LATENCY_US_MAX`.
pub(crate) fn new_latency_histogram() -> Result<Histogram<u64>, hdrhistogram::CreationError> {
    Histogram::new_with_bounds(1, RECORDABLE_LATENCY_US_MAX, HISTOGRAM_SIGNIFICANT_DIGITS)
}
