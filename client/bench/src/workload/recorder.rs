//! Records request latencies and errors from concurrent workers.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hdrhistogram::Histogram;
use parking_lot::Mutex;

/// The number of latency histograms. Workers share them instead of having one each, so that memory usage does
/// not grow with the number of workers.
const SHARD_COUNT: usize = 16;
/// The largest latency that a histogram can record, in microseconds. Longer latencies are clamped to it.
const LATENCY_US_MAX: u64 = 60_000_000;
const SIGNIFICANT_DIGITS: u8 = 3;

/// Collects the latencies and errors of a workload's requests.
pub(super) struct Recorder {
    shards: Vec<Mutex<Histogram<u64>>>,
    errors: AtomicU64,
    first_error: Mutex<Option<String>>,
}

/// The combined latencies and errors of all workers.
pub(super) struct RecordedTotals {
    /// The latencies of successful requests, in microseconds.
    pub(super) latency_us: Histogram<u64>,
    /// The number of failed requests.
    pub(super) errors: u64,
    /// The error message of the first failed request.
    pub(super) first_error: Option<String>,
}

impl Recorder {
    pub(super) fn new() -> Result<Self, hdrhistogram::CreationError> {
        let shards: Result<Vec<_>, _> =
            (0..SHARD_COUNT).map(|_| new_latency_histogram().map(Mutex::new)).collect();
        Ok(Self { shards: shards?, errors: AtomicU64::new(0), first_error: Mutex::default() })
    }

    /// Records the latency of a successful request, or counts a failed request.
    pub(super) fn record(&self, worker_index: usize, latency: Duration, outcome: Result<(), String>) {
        match outcome {
            Ok(()) => {
                let latency_us = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
                self.shards[worker_index % SHARD_COUNT].lock().saturating_record(latency_us);
            }
            Err(error) => {
                self.errors.fetch_add(1, Ordering::Relaxed);
                self.first_error.lock().get_or_insert(error);
            }
        }
    }

    /// Merges all workers' latencies into one histogram, and returns it with the error count and the first
    /// error message. That message is moved out of the recorder.
    pub(super) fn merge_shards(&self) -> Result<RecordedTotals, hdrhistogram::CreationError> {
        let mut latency_us = new_latency_histogram()?;
        for shard in &self.shards {
            // All shards have the same bounds, so adding cannot fail.
            let _ = latency_us.add(&*shard.lock());
        }
        Ok(RecordedTotals {
            latency_us,
            errors: self.errors.load(Ordering::Relaxed),
            first_error: self.first_error.lock().take(),
        })
    }
}

/// Creates an empty histogram for latencies from 1 µs to `RECORDABLE_LATENCY_US_MAX`.
pub(crate) fn new_latency_histogram() -> Result<Histogram<u64>, hdrhistogram::CreationError> {
    Histogram::new_with_bounds(1, LATENCY_US_MAX, SIGNIFICANT_DIGITS)
}
