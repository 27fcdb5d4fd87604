//! The engine's counters and gauges, which are exported as metrics.

use std::sync::atomic::{AtomicU64, Ordering};

use super::HealthMonitor;

/// Event counters, which start at zero when the engine is opened.
#[derive(Default)]
pub(in crate::engine) struct EngineMetricCounters {
    pub(in crate::engine) rejected_entries: AtomicU64,
    pub(in crate::engine) corrupt_records: AtomicU64,
    pub(in crate::engine) disk_reads: AtomicU64,
    pub(in crate::engine) log_read_bytes: AtomicU64,
    pub(in crate::engine) throttled_writes: AtomicU64,
    pub(in crate::engine) idle_timed_out_sessions: AtomicU64,
    pub(in crate::engine) expired_sessions: AtomicU64,
}

/// A snapshot of the engine's metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EngineStats {
    /// The number of records in all partitions, whether in memory or only on disk.
    pub records: u64,
    /// The number of records for which this node has only some writes, and not the full state.
    pub partial_records: u64,
    /// The memory used by cached records, in bytes.
    pub cache_bytes: u64,
    /// The memory used by records that are waiting for a checkpoint, in bytes.
    pub dirty_bytes: u64,
    /// The size of the log on disk, in bytes.
    pub log_disk_bytes: u64,
    /// The total size of the log entries that are not yet written to disk, in bytes.
    pub log_pending_bytes: u64,
    /// The total size, in bytes, of the replicated writes that this node is holding back because their
    /// timestamps are too far in the future.
    pub held_bytes: u64,
    /// The number of log entries from peers that failed validation since startup.
    pub refused_entries: u64,
    /// The number of corrupt records that were found on this node's disk since startup.
    pub corrupt_records: u64,
    /// The number of record reads from disk since startup.
    pub disk_reads: u64,
    /// The number of writes since startup that were delayed because a replica in this region had fallen
    /// behind.
    pub throttled_writes: u64,
    /// The number of sessions whose content this node has dropped since startup because they exceeded their
    /// idle timeout.
    pub lapsed_sessions: u64,
    /// The number of sessions that this node has removed at their absolute deadline since startup. It
    /// excludes sessions that a revocation or the idle timeout had already ended.
    pub expired_sessions: u64,
}

impl HealthMonitor {
    /// Returns the size of the log entries that were read from disk for peers and consumers since startup.
    #[must_use]
    pub fn log_read_bytes(&self) -> u64 {
        self.shared.event_counters.log_read_bytes.load(Ordering::Relaxed)
    }

    /// Returns a snapshot of the engine's metrics.
    #[must_use]
    pub fn stats(&self) -> EngineStats {
        let shared = &self.shared;
        let (log_disk_bytes, log_pending_bytes) = shared.log.disk_and_unwritten_bytes();
        let mut stats = EngineStats {
            cache_bytes: shared.cache_bytes.load(Ordering::Relaxed) as u64,
            dirty_bytes: shared.dirty_bytes.load(Ordering::Relaxed) as u64,
            log_disk_bytes,
            log_pending_bytes: log_pending_bytes as u64,
            held_bytes: shared.deferred_writes.lock().queued_bytes() as u64,
            corrupt_records: shared.event_counters.corrupt_records.load(Ordering::Relaxed),
            refused_entries: shared.event_counters.rejected_entries.load(Ordering::Relaxed),
            disk_reads: shared.event_counters.disk_reads.load(Ordering::Relaxed),
            throttled_writes: shared.event_counters.throttled_writes.load(Ordering::Relaxed),
            lapsed_sessions: shared.event_counters.idle_timed_out_sessions.load(Ordering::Relaxed),
            expired_sessions: shared.event_counters.expired_sessions.load(Ordering::Relaxed),
            ..EngineStats::default()
        };
        for cell in &shared.partition_states {
            let state = cell.state.lock();
            stats.records += state.record_count();
            stats.partial_records += state.incomplete_record_keys().len() as u64;
        }
        stats
    }
}
