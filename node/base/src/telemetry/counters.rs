//! Counters of what was served since the start.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::Durations;
use super::redis::{DiscardRule, RedisCounters};

/// Calls served since the start. A batch counts each of its items.
#[derive(Debug, Default)]
pub struct Counters {
    reads: AtomicU64,
    writes: AtomicU64,
    replays: AtomicU64,
    redis: RedisCounters,
    exported: AtomicU64,
    imported: AtomicU64,
    durations: Durations,
    /// By reason, of which there are not many.
    errors: Mutex<BTreeMap<String, u64>>,
}

impl Counters {
    /// How long calls took.
    #[must_use]
    pub fn durations(&self) -> &Durations {
        &self.durations
    }

    /// Counts a call that was refused or has failed.
    pub fn add_error(&self, reason: &str) {
        let mut errors = self.errors.lock();
        match errors.get_mut(reason) {
            Some(count) => *count += 1,
            None => {
                errors.insert(reason.to_owned(), 1);
            }
        }
    }

    /// Calls that were refused or have failed so far, by reason.
    #[must_use]
    pub fn errors(&self) -> BTreeMap<String, u64> {
        self.errors.lock().clone()
    }

    /// Counts reads.
    pub fn add_reads(&self, count: u64) {
        self.reads.fetch_add(count, Ordering::Relaxed);
    }

    /// Counts a write.
    pub fn add_write(&self) {
        self.add_writes(1);
    }

    pub fn add_writes(&self, count: u64) {
        self.writes.fetch_add(count, Ordering::Relaxed);
    }

    /// Counts the use of an id that had been replaced.
    pub fn add_replay(&self) {
        self.replays.fetch_add(1, Ordering::Relaxed);
    }

    /// Uses of replaced ids so far.
    #[must_use]
    pub fn replays(&self) -> u64 {
        self.replays.load(Ordering::Relaxed)
    }

    /// The counters of the Redis front end.
    #[must_use]
    pub fn redis(&self) -> &RedisCounters {
        &self.redis
    }

    /// Redis writes that were discarded because their session had ended, by any rule.
    #[must_use]
    pub fn late_writes(&self) -> u64 {
        DiscardRule::ALL.into_iter().map(|rule| self.redis.discarded(rule)).sum()
    }

    /// Counts records that were handed out by an export.
    pub fn add_exported(&self, count: u64) {
        self.exported.fetch_add(count, Ordering::Relaxed);
    }

    /// Counts records that an import has made or changed.
    pub fn add_imported(&self, count: u64) {
        self.imported.fetch_add(count, Ordering::Relaxed);
    }

    /// Records exported so far.
    #[must_use]
    pub fn exported(&self) -> u64 {
        self.exported.load(Ordering::Relaxed)
    }

    /// Records imported so far.
    #[must_use]
    pub fn imported(&self) -> u64 {
        self.imported.load(Ordering::Relaxed)
    }

    /// Reads so far.
    #[must_use]
    pub fn reads(&self) -> u64 {
        self.reads.load(Ordering::Relaxed)
    }

    /// Writes so far.
    #[must_use]
    pub fn writes(&self) -> u64 {
        self.writes.load(Ordering::Relaxed)
    }
}
