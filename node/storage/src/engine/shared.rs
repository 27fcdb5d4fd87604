//! The state that is shared between the engine's request handlers and its background workers.

use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use sojourn_base::env::Environment;
use sojourn_model::internal::late_delete::ServingMajority;
use sojourn_model::session::{DecodeLimits, Hlc, Key, Partition};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::EngineConfig;
use super::checkpoint::progress_counters::CheckpointProgress;
use super::clock::WallClockValidator;
use super::disk::read_queue::DiskReadQueue;
use super::error::EngineError;
use super::feeds::commits::CommitRingBuffer;
use super::feeds::ended_cache::EndedSessionCache;
use super::feeds::key_feed::BoundedRecordKeyQueue;
use super::health::disk_backlog::DiskBacklog;
use super::health::freshness::CaughtUpStatusExpiry;
use super::health::stats::EngineMetricCounters;
use super::log::local_record_index::LocalRecords;
use super::log::{LogCapacity, ReplicationLog};
use super::maintenance::rollback::DiskRollbackDetector;
use super::namespace_usage::NamespaceUsageTracker;
use super::partition::{LogoutAndPolicyChangeFilter, PartitionState};
use super::remote::deferred::DeferredWriteQueue;
use super::remote::displaced::DisplacedRecords;
use super::write::pacing::WritePacing;
use super::write::stalled::StalledWriteQueue;

use crate::store::Store;

/// A partition's state behind its mutex, with a notifier for the tasks that wait on the partition.
pub(super) struct SharedPartitionState {
    pub(super) state: Mutex<PartitionState>,
    /// Wakes waiting tasks when the partition's version vector advances. Also wakes them when the cleanup of
    /// a partition that moved to other nodes has finished, so that it can accept data again.
    pub(super) version_vector_advanced_notify: Notify,
}

/// The engine's state, which request handlers and background workers share.
pub(super) struct EngineShared {
    pub(super) resource_usage: ResourceUsage,
    pub(super) are_sweeps_hurried: AtomicBool,
    pub(super) store: Arc<dyn Store>,
    pub(super) config: EngineConfig,
    pub(super) decode_limits: DecodeLimits,
    pub(super) env: Environment,
    /// The partitions, indexed by number. The last one stores policies and each user's logins and logouts,
    /// instead of sessions.
    pub(super) partition_states: Vec<SharedPartitionState>,
    pub(super) logout_and_policy_change_filter: Arc<LogoutAndPolicyChangeFilter>,
    pub(super) log: ReplicationLog,
    pub(super) log_capacity: Mutex<LogCapacity>,
    pub(super) purged_until_ms: AtomicU64,
    pub(super) recent_local_commits: Arc<CommitRingBuffer>,
    /// The keys of incomplete records: those for which this node has only some writes, and not the full state.
    /// Replication fetches their full state from peers.
    pub(super) incomplete_record_fetch_queue: Arc<BoundedRecordKeyQueue>,
    /// The keys of sessions that have exceeded their idle timeout on this node. Replication takes each key
    /// from this queue, and asks the other replicas whether the session was used more recently.
    pub(super) idle_session_queue: Arc<BoundedRecordKeyQueue>,
    /// The keys of changed records that may require tombstones.
    pub(super) ending_queue: Arc<BoundedRecordKeyQueue>,
    /// The number of replicated states whose content was dropped because it belonged to another user.
    pub(super) foreign_write_count: AtomicU64,
    pub(super) displaced_records: Mutex<DisplacedRecords>,
    pub(super) local_records: Mutex<LocalRecords>,
    pub(super) serving_majority: Mutex<ServingMajority>,
    pub(super) tombstone_collection_until_ms: AtomicU64,
    pub(super) logouts_applied_until_ms: AtomicU64,
    /// The time before which all Redis logouts have reached the renamed keys that they end.
    pub(super) renamed_keys_ended_until_ms: AtomicU64,
    pub(super) redated_record_count: AtomicU64,
    pub(super) repair_history: Mutex<super::feeds::repairs::RepairHistory>,
    pub(super) is_upgrade_finalized: AtomicBool,
    pub(super) ended_session_cache: EndedSessionCache,
    /// The number of times that a partition's version vector has changed without a new log entry, for example
    /// through a transfer from a peer.
    pub(super) unlogged_version_vector_change_count: AtomicU64,
    pub(super) deferred_writes: Mutex<DeferredWriteQueue>,
    pub(super) future_dated_write_queued_notify: Notify,
    pub(super) hybrid_clock: Mutex<Hlc>,
    /// The latest wall clock time that was found on disk at startup, in milliseconds since the Unix epoch.
    pub(super) latest_wall_ms_before_startup: u64,
    pub(super) wall_clock_validator: WallClockValidator,
    pub(super) incarnation: u32,
    /// This node's replica ID, or 0 until the ID is known.
    pub(super) replica_id: AtomicU16,
    /// The memory used by cached records, in bytes.
    pub(super) cache_bytes: AtomicUsize,
    /// The limit for `cache_bytes`. It is lower than the configured one while the process is short of memory.
    pub(super) cache_limit_bytes: AtomicUsize,
    /// The memory used by records that are waiting for a checkpoint, in bytes.
    pub(super) dirty_bytes: AtomicUsize,
    /// The index of the next partition to evict records from, modulo the number of partitions.
    pub(super) next_eviction_partition_index: AtomicUsize,
    pub(super) disk_backlog: DiskBacklog,
    pub(super) disk_read_queue: Mutex<DiskReadQueue>,
    pub(super) event_counters: EngineMetricCounters,
    pub(super) write_throttle: WriteThrottle,
    pub(super) caught_up_status_expiry: CaughtUpStatusExpiry,
    /// When the outstanding log write began, on the monotonic clock.
    pub(super) log_write_started_at: Mutex<Option<std::time::Duration>>,
    pub(super) is_rebuilding: AtomicBool,
    pub(super) backlogs_at_startup: Vec<u8>,
    pub(super) rollback_detector: DiskRollbackDetector,
    pub(super) namespace_usage_tracker: Mutex<NamespaceUsageTracker>,
    pub(super) checkpoint_request_notify: Notify,
    pub(super) checkpoint_progress: CheckpointProgress,
    pub(super) stalled_writes: StalledWriteQueue,
    pub(super) write_pacing: WritePacing,
    /// Notified while a checkpoint makes progress, and when it ends. Also notified at shutdown.
    pub(super) checkpoint_progress_notify: Notify,
    /// Held during a checkpoint, and by any operation that must not run concurrently with a checkpoint.
    pub(super) checkpoint_lock: tokio::sync::Mutex<()>,
    pub(super) stop_token: CancellationToken,
}

impl EngineShared {
    pub(super) fn partition_cell(&self, partition: Partition) -> Option<&SharedPartitionState> {
        self.partition_states.get(usize::from(partition.0))
    }

    pub(super) fn partition_cell_for_key(
        &self,
        key: &Key,
    ) -> Result<(Partition, &SharedPartitionState), EngineError> {
        let partition = key.partition(self.config.partition_count);
        let cell = self.partition_cell(partition).ok_or_else(|| unknown_partition_error(partition))?;
        Ok((partition, cell))
    }

    /// Runs `operation` while holding the partition's lock, and then updates the engine's totals of cached
    /// and dirty bytes.
    pub(super) fn with_partition_lock<T>(
        &self,
        cell: &SharedPartitionState,
        operation: impl FnOnce(&mut PartitionState) -> T,
    ) -> T {
        let mut state = cell.state.lock();
        let before = state.cached_and_dirty_bytes();
        let result = operation(&mut state);
        let after = state.cached_and_dirty_bytes();
        if after == before {
            return result;
        }
        // Keep the lock, or a decrease could overtake its increase, and wrap a total around.
        apply_size_change_to_total(&self.cache_bytes, before.0, after.0);
        let (dirty_before, dirty_after) = apply_size_change_to_total(&self.dirty_bytes, before.1, after.1);
        drop(state);
        // Request a checkpoint just before writers would have to wait for one. An earlier checkpoint would
        // repeatedly rewrite large sessions that change often. Only the write that crosses the threshold
        // makes the request.
        let checkpoint_threshold = self.dirty_limit_bytes() / 16 * 15;
        if dirty_before < checkpoint_threshold && dirty_after >= checkpoint_threshold {
            self.checkpoint_request_notify.notify_one();
        }
        result
    }
}

/// Adjusts `total` by the difference between `after` and `before`. Returns the old and the new total.
fn apply_size_change_to_total(total: &AtomicUsize, before: usize, after: usize) -> (usize, usize) {
    if after >= before {
        let total_before = total.fetch_add(after - before, Ordering::Relaxed);
        (total_before, total_before + (after - before))
    } else {
        let total_before = total.fetch_sub(before - after, Ordering::Relaxed);
        (total_before, total_before.saturating_sub(before - after))
    }
}

pub(super) fn unknown_partition_error(partition: Partition) -> EngineError {
    EngineError::invalid_argument("partition", format!("{} does not exist", partition.0))
}

#[derive(Default)]
pub(in crate::engine) struct WriteThrottle {
    /// The monotonic clock time until which writes must wait, in microseconds, or 0 if writes are not
    /// throttled.
    pub(super) throttled_until_us: AtomicU64,
    pub(super) throttling_ended_notify: Notify,
}

#[derive(Default)]
pub(super) struct ResourceUsage {
    pub(super) disk_percent: AtomicU32,
    pub(super) record_count: AtomicU64,
    /// 0 means no limit.
    pub(super) index_bytes_max: AtomicU64,
    pub(super) is_memory_exhausted: AtomicBool,
}
