//! Opens the engine and recovers its state from the store.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU64, AtomicUsize};

use parking_lot::Mutex;
use sojourn_base::env::{Clock, Environment};
use sojourn_model::session::hlc::from_wall_ms;
use sojourn_model::session::retention::RETENTION_MS;
use sojourn_model::session::{DecodeLimits, Hlc, Partition};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::incarnation::{advance_incarnation, record_startup_time};
use super::rebuild::rebuild_metadata;
use super::rollback::{DiskWatermark, RollbackDetector, take_stored_rollback};
use super::stored_log::StoredLog;
use crate::engine::clock::ClockGuard;
use crate::engine::disk::salvage;
use crate::engine::error::EngineError;
use crate::engine::feeds::commits::CommitRing;
use crate::engine::feeds::ended_cache::EndedSessionCache;
use crate::engine::freshness::FreshnessDeadline;
use crate::engine::log::Log;
use crate::engine::partition::idempotency::IdempotencyWindow;
use crate::engine::partition::metadata::{PartitionMetadata, StoredPartition};
use crate::engine::partition::{KeyRange, PartitionState};
use crate::engine::remote::deferred::DeferredWrites;
use crate::engine::shared::{PartitionCell, Shared};
use crate::engine::stats::Counters;
use crate::engine::write::throttle::Throttle;
use crate::engine::{Engine, EngineConfig};
use crate::store::keys::{Incarnation, MetaValue, PartitionKey, StoreKey};
use crate::store::{Store, StoreError, Tree};

impl Engine {
    /// Opens the engine by loading the last checkpoint and replaying the log after it. Also increases and
    /// syncs the incarnation (the node's restart counter), so that no write ID is ever used twice. Blocks on
    /// disk I/O.
    ///
    /// # Errors
    /// Returns [`StepError::InvalidArgument`](crate::engine::StepError::InvalidArgument) if a setting is out
    /// of range, and [`EngineError::Store`] if the disk fails or contains unreadable data.
    pub fn open(
        store: Arc<dyn Store>,
        config: EngineConfig,
        env: Environment,
    ) -> Result<Arc<Self>, EngineError> {
        config.validate()?;
        let rollback = take_stored_rollback(&*store)?;
        let earlier_incarnation = Incarnation::get(&*store)?.map_or(0, |earlier| earlier.0);
        let previous_run_wall_ms = record_startup_time(&*store, env.clock.wall_ms())?;
        let incarnation = advance_incarnation(&*store, &env.rng)?;
        let partition_cells = load_partitions(&*store, &config, &*env.clock)?;
        let StoredLog { block_sizes, next_block, highest_hlc } = StoredLog::read(&*store)?;
        let global_filter =
            partition_cells.last().map(|global| global.state.lock().make_global()).unwrap_or_default();
        // The upper 48 bits of a hybrid logical clock timestamp are the wall clock time in milliseconds.
        let previous_run_wall_ms = previous_run_wall_ms.max(highest_hlc >> 16);
        // This matters only if a peer later reveals that the disk is an old snapshot. Peers may then have
        // deleted tombstones that the snapshot never received.
        let is_outdated = previous_run_wall_ms > 0
            && env.clock.wall_ms().saturating_sub(previous_run_wall_ms) > RETENTION_MS;
        let shared = Shared {
            rollback_detector: RollbackDetector::new(
                DiskWatermark { incarnation: earlier_incarnation, synced_block: next_block },
                is_outdated,
                rollback,
            ),
            global_filter,
            log: Log::new(&config, block_sizes.clone(), next_block, highest_hlc),
            commits: Arc::new(CommitRing::new(config.feed_bytes_max)),
            decode_limits: DecodeLimits::default(),
            partial_keys: Arc::default(),
            idle_keys: Arc::default(),
            ended_cache: EndedSessionCache::new(
                config.final_bytes_max,
                removal_horizon_ms(&config, env.clock.wall_ms()),
            ),
            unlogged_advance_count: AtomicU64::new(0),
            deferred_writes: Mutex::new(DeferredWrites::default()),
            deferred_write_added: Notify::new(),
            hlc: Mutex::new(Hlc::starting_after(initial_timestamp(highest_hlc, &config))),
            previous_run_wall_ms,
            clock_guard: ClockGuard::new(config.clock_offset_max_ms),
            incarnation,
            replica_id: AtomicU16::new(0),
            cache_bytes: AtomicUsize::new(0),
            dirty_bytes: AtomicUsize::new(0),
            eviction_cursor: AtomicUsize::new(0),
            read_queue: Mutex::default(),
            counters: Counters::default(),
            throttle: Throttle::default(),
            freshness_deadline: FreshnessDeadline::default(),
            usage_tracker: Mutex::default(),
            checkpoint_requested: Notify::new(),
            checkpoint_progress: Notify::new(),
            checkpoint_lock: tokio::sync::Mutex::new(()),
            stop_token: CancellationToken::new(),
            store,
            config,
            env,
            partition_cells,
        };
        let last = block_sizes.keys().next_back();
        shared.replay_log(
            block_sizes
                .keys()
                .filter(|block| !sojourn_model::injected_bug!(ReplayDropsLastBlock) || Some(*block) != last)
                .copied(),
        )?;
        shared.enqueue_partial_records();
        Ok(Arc::new(Self { shared: Arc::new(shared) }))
    }
}

impl Shared {
    fn enqueue_partial_records(&self) {
        for cell in &self.partition_cells {
            cell.state.lock().partial_keys().iter().for_each(|key| self.partial_keys.push(*key));
        }
    }
}

/// Returns a time in milliseconds since the Unix epoch. Sessions that expired at or before that time may have
/// been deleted before this startup.
fn removal_horizon_ms(config: &EngineConfig, now_ms: u64) -> u64 {
    now_ms.saturating_sub(config.removal_margin_ms.saturating_add(config.clock_offset_max_ms))
}

/// Returns a timestamp above all those that this node assigned before a crash, even if the wall clock has
/// moved backward. That includes the timestamps of unsynced writes, because peers may have received those
/// writes.
fn initial_timestamp(logged_hlc: u64, config: &EngineConfig) -> u64 {
    match logged_hlc >> 16 {
        _ if sojourn_model::injected_bug!(ClockGoesBackAtStart) => 0,
        0 => logged_hlc,
        // Unsynced writes can be up to one sync interval newer than the last logged timestamp.
        logged_ms => from_wall_ms(logged_ms.saturating_add(config.sync_interval_ms)),
    }
}

/// Loads the state of every partition from the last checkpoint.
fn load_partitions(
    store: &dyn Store,
    config: &EngineConfig,
    clock: &dyn Clock,
) -> Result<Vec<PartitionCell>, EngineError> {
    let range = PartitionKey::range();
    let count = config.partitions().count();
    let mut stored: Vec<StoredPartition> =
        (0..count).map(|_| StoredPartition::Active(Box::default())).collect();
    let range = (&*range.from, &*range.to);
    for (store_key, bytes) in salvage::scan(store, Tree::Partitions, range, PartitionKey::BYTES, usize::MAX)?
    {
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
                StoredPartition::Active(Box::new(rebuild_metadata(store, Partition(number))?))
            }
        };
        if let StoredPartition::Active(metadata) = slot {
            // Time spent waiting before the restart is not persisted, so both timers start over.
            metadata.vectors.restart_resend_windows(clock.wall_ms());
            metadata.ahead_of_log.reset_deadlines(clock.monotonic());
        }
    }
    let cell = |(partition, stored)| {
        let range = KeyRange::for_partition(partition, config.partition_count);
        let window = IdempotencyWindow::new(config.idempotency_items_max, config.idempotency_window_ms);
        let state = match stored {
            StoredPartition::Active(metadata) => PartitionState::new(range, *metadata, window),
            StoredPartition::Released { before_block } => {
                PartitionState::new_released(range, window, before_block)
            }
        };
        PartitionCell { state: Mutex::new(state), vector_advanced: Notify::new() }
    };
    Ok(config.partitions().zip(stored).map(cell).collect())
}
