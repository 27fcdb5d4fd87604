//! Opens the engine and recovers its state from the store.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU64, AtomicUsize};

use parking_lot::Mutex;
use sojourn_base::env::{Clock, Environment};
use sojourn_model::session::hlc::timestamp_from_wall_ms;
use sojourn_model::session::{DecodeLimits, Hlc, Partition, Session};
use sojourn_model::validate::replicated::newest_hlc;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::data_loss::{DataLoss, detect_data_loss};
use super::incarnation::{advance_incarnation, record_startup_time};
use super::metadata_rebuild::rebuild_partition_metadata;
use super::progress_counters::CheckpointProgress;
use super::stored_log::StoredLogSummary;
use crate::engine::clock::WallClockValidator;
use crate::engine::disk::salvage;
use crate::engine::error::EngineError;
use crate::engine::feeds::commits::CommitRingBuffer;
use crate::engine::feeds::ended_cache::EndedSessionCache;
use crate::engine::health::disk_backlog::DiskBacklog;
use crate::engine::health::freshness::CaughtUpStatusExpiry;
use crate::engine::health::stats::EngineMetricCounters;
use crate::engine::log::{LogCapacity, ReplicationLog};
use crate::engine::maintenance::rollback::{DiskHighWaterMark, DiskRollbackDetector, take_rollback_marker};
use crate::engine::partition::idempotency::IdempotencyCache;
use crate::engine::partition::metadata::{PartitionMetadata, StoredPartition};
use crate::engine::partition::{PartitionKeyRange, PartitionState};
use crate::engine::remote::deferred::DeferredWriteQueue;
use crate::engine::remote::displaced::DisplacedRecords;
use crate::engine::shared::{EngineShared, SharedPartitionState, WriteThrottle};
use crate::engine::write::pacing::WritePacing;
use crate::engine::write::stalled::StalledWriteQueue;
use crate::engine::{Engine, EngineConfig};
use crate::store::keys::{BACKLOGS_KEY, Incarnation, PartitionKey, StoreKey, StoreMetadataValue};
use crate::store::{Store, StoreError, Tree};

impl Engine {
    /// Opens the engine by loading the last checkpoint and replaying the log after it. Also increases and
    /// syncs the incarnation (the node's restart counter), so that no write ID is ever used twice. Blocks on
    /// disk I/O.
    ///
    /// # Errors
    /// Returns [`SessionCommandError::InvalidArgument`](crate::engine::StepError::InvalidArgument) if a setting is out
    /// of range, and [`EngineError::Store`] if the disk fails or contains unreadable data.
    pub fn open(
        store: Arc<dyn Store>,
        config: EngineConfig,
        env: Environment,
    ) -> Result<Arc<Self>, EngineError> {
        config.validate()?;
        let rollback = take_rollback_marker(&*store)?;
        let earlier_incarnation = Incarnation::get(&*store)?.map_or(0, |earlier| earlier.0);

        let backlogs_at_startup = store.get(Tree::Meta, &BACKLOGS_KEY)?.unwrap_or_default();

        let StoredLogSummary { block_sizes, next_block_number, highest_timestamp, local_records } =
            StoredLogSummary::scan_and_delete_corrupt_blocks(&*store)?;
        let data_loss = detect_data_loss(&*store, &block_sizes)?;
        let record_loss = data_loss.filter(|loss| *loss != DataLoss::LogBlocks);
        let partition_states = load_partitions(&*store, &config, &*env.clock, record_loss)?;
        let logout_and_policy_change_filter = partition_states
            .last()
            .map(|global| global.state.lock().init_logout_and_policy_change_filter())
            .unwrap_or_default();
        // The upper 48 bits of a hybrid logical clock timestamp are the wall clock time in milliseconds.
        let latest_wall_ms_before_startup =
            record_startup_time(&*store, env.clock.wall_ms(), highest_timestamp >> 16)?;
        let incarnation = advance_incarnation(&*store, &env.rng)?;
        let shared = EngineShared {
            rollback_detector: DiskRollbackDetector::new(
                DiskHighWaterMark {
                    incarnation: earlier_incarnation,
                    first_unsynced_block: next_block_number,
                },
                latest_wall_ms_before_startup,
                env.clock.wall_ms(),
                rollback,
            ),
            logout_and_policy_change_filter,
            log: ReplicationLog::new(&config, block_sizes.clone(), next_block_number, highest_timestamp),
            log_capacity: Mutex::new(LogCapacity::new(&config, env.clock.monotonic())),
            purged_until_ms: AtomicU64::new(0),
            recent_local_commits: Arc::new(CommitRingBuffer::new(config.feed_bytes_max)),
            decode_limits: DecodeLimits::default(),
            incomplete_record_fetch_queue: Arc::default(),
            idle_session_queue: Arc::default(),
            ending_queue: Arc::default(),
            is_rebuilding: data_loss.is_some().into(),
            backlogs_at_startup,
            foreign_write_count: AtomicU64::new(0),
            displaced_records: Mutex::new(DisplacedRecords::load(&*store)?),
            local_records: Mutex::new(local_records),
            serving_majority: Mutex::default(),
            tombstone_collection_until_ms: AtomicU64::new(u64::MAX),
            logouts_applied_until_ms: AtomicU64::new(0),
            renamed_keys_ended_until_ms: AtomicU64::new(0),
            redated_record_count: AtomicU64::new(0),
            resource_usage: Default::default(),
            are_sweeps_hurried: Default::default(),
            repair_history: Default::default(),
            is_upgrade_finalized: Default::default(),
            ended_session_cache: EndedSessionCache::new(config.final_bytes_max, config.partition_count),
            unlogged_version_vector_change_count: AtomicU64::new(0),
            deferred_writes: Mutex::new(DeferredWriteQueue::default()),
            future_dated_write_queued_notify: Notify::new(),
            hybrid_clock: Mutex::new(Hlc::starting_after(timestamp_lower_bound_after_restart(
                highest_timestamp,
                &config,
            ))),
            latest_wall_ms_before_startup,
            wall_clock_validator: WallClockValidator::new(config.clock_offset_max_ms),
            incarnation,
            replica_id: AtomicU16::new(0),
            cache_bytes: AtomicUsize::new(0),
            cache_limit_bytes: AtomicUsize::new(config.cache_bytes_max()),
            dirty_bytes: AtomicUsize::new(0),
            next_eviction_partition_index: AtomicUsize::new(0),
            disk_backlog: DiskBacklog::default(),
            disk_read_queue: Mutex::default(),
            event_counters: EngineMetricCounters::default(),
            write_throttle: WriteThrottle::default(),
            caught_up_status_expiry: CaughtUpStatusExpiry::default(),
            log_write_started_at: Mutex::default(),
            namespace_usage_tracker: Mutex::default(),
            checkpoint_request_notify: Notify::new(),
            checkpoint_progress: CheckpointProgress::default(),
            stalled_writes: StalledWriteQueue::default(),
            write_pacing: WritePacing::default(),
            checkpoint_progress_notify: Notify::new(),
            checkpoint_lock: tokio::sync::Mutex::new(()),
            stop_token: CancellationToken::new(),
            store,
            config,
            env,
            partition_states,
        };
        let last = block_sizes.keys().next_back();
        shared.replay_log(
            block_sizes
                .keys()
                .filter(|block| !sojourn_model::injected_bug!(ReplayDropsLastBlock) || Some(*block) != last)
                .copied(),
            record_loss,
        )?;
        shared.resume_incomplete_records()?;
        Ok(Arc::new(Self::new(Arc::new(shared))))
    }
}

impl EngineShared {
    fn resume_incomplete_records(&self) -> Result<(), StoreError> {
        let mut keys = BTreeSet::new();
        for cell in &self.partition_states {
            keys.extend(cell.state.lock().incomplete_record_keys());
        }
        keys.iter().for_each(|key| self.incomplete_record_fetch_queue.push(*key));
        self.displaced_records.lock().delete_orphans(&keys, &*self.store)
    }
}

/// Returns the timestamp from which the hybrid logical clock resumes after a restart. It is above every
/// timestamp that this node assigned earlier, even if the wall clock has moved backward. It also covers
/// writes that a crash lost before they were synced, because peers may have received them.
fn timestamp_lower_bound_after_restart(logged_hlc: u64, config: &EngineConfig) -> u64 {
    match logged_hlc >> 16 {
        _ if sojourn_model::injected_bug!(ClockGoesBackAtStart) => 0,
        0 => logged_hlc,
        // Unsynced writes can be up to one sync interval newer than the last logged timestamp.
        logged_ms => timestamp_from_wall_ms(logged_ms.saturating_add(config.sync_interval_ms)),
    }
}

/// Loads the state of every partition from the last checkpoint.
fn load_partitions(
    store: &dyn Store,
    config: &EngineConfig,
    clock: &dyn Clock,
    record_loss: Option<DataLoss>,
) -> Result<Vec<SharedPartitionState>, EngineError> {
    let range = PartitionKey::range_of_all_partitions();
    let count = config.partitions().count();
    let mut stored: Vec<StoredPartition> =
        (0..count).map(|_| StoredPartition::StoredOnThisNode(Box::default())).collect();
    let range = (&*range.from, &*range.to);
    for (store_key, bytes) in salvage::scan_tolerating_corruption(
        store,
        Tree::Partitions,
        range,
        PartitionKey::ENCODED_BYTES,
        usize::MAX,
    )? {
        let Partition(number) = PartitionKey::decode(&store_key)?.0;
        let slot = stored.get_mut(usize::from(number)).ok_or_else(|| StoreError::Unusable {
            detail: format!(
                "it contains partition {number}, but partition_count is {}",
                config.partition_count
            ),
        })?;
        *slot = match bytes.and_then(|bytes| PartitionMetadata::decode(bytes).ok()) {
            Some(decoded) => decoded,
            None => {
                sojourn_base::error!(
                    partition = number,
                    "corrupt partition metadata; rebuilding it from the records"
                );
                StoredPartition::StoredOnThisNode(Box::new(rebuild_partition_metadata(
                    store,
                    Partition(number),
                    |_| false,
                )?))
            }
        };
        if let StoredPartition::StoredOnThisNode(metadata) = slot {
            // Time spent waiting before the restart is not persisted, so both timers start over.
            metadata.received_dots.reset_rejection_timestamps(clock.wall_ms());
            metadata.writes_awaiting_log_entries.reset_arrival_deadlines(clock.monotonic());
        }
    }
    for (partition, slot) in config.partitions().zip(&mut stored) {
        let Some(loss) = record_loss else { break };
        let is_too_old = |session: &Session| loss.withholds(newest_hlc(session) >> 16, clock.wall_ms());
        *slot = StoredPartition::StoredOnThisNode(Box::new(rebuild_partition_metadata(
            store, partition, is_too_old,
        )?));
    }
    let cell = |(partition, stored)| {
        let range = PartitionKeyRange::for_partition(partition, config.partition_count);
        let window = IdempotencyCache::new(config.idempotency_items_max, config.idempotency_window_ms);
        let state = match stored {
            StoredPartition::StoredOnThisNode(metadata) => PartitionState::new(range, *metadata, window),
            StoredPartition::MovedToOtherNodes { first_log_block_after_move } => {
                PartitionState::new_for_moved_away_partition(range, window, first_log_block_after_move)
            }
        };
        SharedPartitionState { state: Mutex::new(state), version_vector_advanced_notify: Notify::new() }
    };
    Ok(config.partitions().zip(stored).map(cell).collect())
}
