//! Figures for metrics.

use std::sync::atomic::{AtomicU64, Ordering};

use super::Engine;

/// What has happened since the start.
#[derive(Default)]
pub(super) struct Counters {
    pub(super) refused_entries: AtomicU64,
    pub(super) corrupt_records: AtomicU64,
    pub(super) disk_reads: AtomicU64,
    pub(super) throttled_writes: AtomicU64,
    pub(super) lapsed_sessions: AtomicU64,
    pub(super) expired_sessions: AtomicU64,
}

/// What the engine holds at one moment, for metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EngineStats {
    /// Session records, in memory or on disk only.
    pub records: u64,
    /// Records of which only fragments are held.
    pub partial_records: u64,
    /// Memory taken by cached records, in bytes.
    pub cache_bytes: u64,
    /// Memory taken by records that wait for their checkpoint, in bytes.
    pub dirty_bytes: u64,
    /// The log on disk, in bytes.
    pub log_disk_bytes: u64,
    /// Log entries that wait for the disk, in bytes.
    pub log_pending_bytes: u64,
    /// Remote entries held back until their stamp is due, in bytes.
    pub held_bytes: u64,
    /// Remote entries refused since the start.
    pub refused_entries: u64,
    /// Records found corrupt on this node's disk since the start.
    pub corrupt_records: u64,
    /// Records read from the disk since the start.
    pub disk_reads: u64,
    /// Writes that have waited for the replicas of this region since the start.
    pub throttled_writes: u64,
    /// Sessions that this node has ended for being idle since the start.
    pub lapsed_sessions: u64,
    /// Sessions that this node has removed at their absolute deadline since the start, though
    /// neither a revocation nor the idle time-out had ended them.
    pub expired_sessions: u64,
}

impl Engine {
    /// Figures for metrics.
    #[must_use]
    pub fn stats(&self) -> EngineStats {
        let shared = &self.shared;
        let (log_disk_bytes, log_pending_bytes) = shared.log.sizes();
        let mut stats = EngineStats {
            cache_bytes: shared.cache_bytes.load(Ordering::Relaxed) as u64,
            dirty_bytes: shared.dirty_bytes.load(Ordering::Relaxed) as u64,
            log_disk_bytes,
            log_pending_bytes: log_pending_bytes as u64,
            held_bytes: shared.deferred.lock().bytes() as u64,
            corrupt_records: shared.counters.corrupt_records.load(Ordering::Relaxed),
            refused_entries: shared.counters.refused_entries.load(Ordering::Relaxed),
            disk_reads: shared.counters.disk_reads.load(Ordering::Relaxed),
            throttled_writes: shared.counters.throttled_writes.load(Ordering::Relaxed),
            lapsed_sessions: shared.counters.lapsed_sessions.load(Ordering::Relaxed),
            expired_sessions: shared.counters.expired_sessions.load(Ordering::Relaxed),
            ..EngineStats::default()
        };
        for cell in &shared.cells {
            let state = cell.state.lock();
            stats.records += state.records();
            stats.partial_records += state.partial().len() as u64;
        }
        stats
    }
}
