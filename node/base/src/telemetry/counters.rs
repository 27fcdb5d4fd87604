//! Counts the requests that the node has served since it started.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::LatencyHistograms;
use super::redis::{RedisCounters, WriteDiscardReason};

/// The node's request counters since startup. Each item in a batch counts as one request.
#[derive(Debug, Default)]
pub struct RequestCounters {
    read_count: AtomicU64,
    write_count: AtomicU64,
    rotated_session_id_reuse_count: AtomicU64,
    redis: RedisCounters,
    exported_record_count: AtomicU64,
    imported_record_count: AtomicU64,
    ignored_duplicate_count: AtomicU64,
    latencies: LatencyHistograms,
    /// The number of failed requests for each error reason. The map stays small, because there are few
    /// reasons.
    errors_by_reason: Mutex<BTreeMap<String, u64>>,
}

impl RequestCounters {
    /// Returns the request latency histograms.
    #[must_use]
    pub fn latencies(&self) -> &LatencyHistograms {
        &self.latencies
    }

    /// Counts a request that was rejected or failed with `reason`.
    pub fn add_error(&self, reason: &str) {
        // Look up by `&str` instead of using `entry`, so that only the first error for each reason allocates.
        let mut errors = self.errors_by_reason.lock();
        match errors.get_mut(reason) {
            Some(count) => *count += 1,
            None => {
                errors.insert(reason.to_owned(), 1);
            }
        }
    }

    /// Returns the number of rejected or failed requests for each error reason.
    #[must_use]
    pub fn error_counts_by_reason(&self) -> BTreeMap<String, u64> {
        self.errors_by_reason.lock().clone()
    }

    /// Adds `count` to the number of reads served.
    pub fn add_served_reads(&self, count: u64) {
        self.read_count.fetch_add(count, Ordering::Relaxed);
    }

    /// Adds one to the number of writes served.
    pub fn add_served_write(&self) {
        self.add_served_writes(1);
    }

    /// Adds `count` to the number of writes served.
    pub fn add_served_writes(&self, count: u64) {
        self.write_count.fetch_add(count, Ordering::Relaxed);
    }

    /// Counts a replay: a request that used an old session ID after the session had been given a new ID
    /// (rotated).
    pub fn record_session_id_replay(&self) {
        self.rotated_session_id_reuse_count.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of requests that used an old session ID after the session had been given a new ID
    /// (rotated).
    #[must_use]
    pub fn session_id_replay_count(&self) -> u64 {
        self.rotated_session_id_reuse_count.load(Ordering::Relaxed)
    }

    /// Returns the counters of the port that serves Redis clients.
    #[must_use]
    pub fn redis(&self) -> &RedisCounters {
        &self.redis
    }

    /// Returns the number of Redis writes that were acknowledged but not stored, because they would have
    /// resurrected a deleted session.
    #[must_use]
    pub fn discarded_stale_writes(&self) -> u64 {
        WriteDiscardReason::ALL.into_iter().map(|rule| self.redis.discarded_write_count(rule)).sum()
    }

    /// Adds `count` to the number of exported records.
    pub fn add_exported_records(&self, count: u64) {
        self.exported_record_count.fetch_add(count, Ordering::Relaxed);
    }

    /// Adds `count` to the number of records that imports have created or changed.
    pub fn add_imported_records(&self, count: u64) {
        self.imported_record_count.fetch_add(count, Ordering::Relaxed);
    }

    /// Returns the number of records exported since startup.
    #[must_use]
    pub fn exported_record_count(&self) -> u64 {
        self.exported_record_count.load(Ordering::Relaxed)
    }

    /// Returns the number of records that imports have created or changed since startup.
    #[must_use]
    pub fn imported_record_count(&self) -> u64 {
        self.imported_record_count.load(Ordering::Relaxed)
    }

    /// Unstable. Adds to the number of times that a request has ignored a second record of its session ID.
    #[doc(hidden)]
    pub fn add_ignored_duplicates(&self, count: u64) {
        self.ignored_duplicate_count.fetch_add(count, Ordering::Relaxed);
    }

    /// Unstable. Returns the sum of [`Self::add_ignored_duplicates`] since startup.
    #[doc(hidden)]
    #[must_use]
    pub fn ignored_duplicate_count(&self) -> u64 {
        self.ignored_duplicate_count.load(Ordering::Relaxed)
    }

    /// Returns the number of reads served since startup.
    #[must_use]
    pub fn read_count(&self) -> u64 {
        self.read_count.load(Ordering::Relaxed)
    }

    /// Returns the number of writes served since startup.
    #[must_use]
    pub fn write_count(&self) -> u64 {
        self.write_count.load(Ordering::Relaxed)
    }
}
