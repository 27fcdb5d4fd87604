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

use super::incarnation::{advance_incarnation, latest_start};
use super::rebuild::rebuild_metadata;
use super::rollback::{DiskMark, Opened, take_stored_rollback};
use super::stored_log::StoredLog;
use crate::engine::clock::ClockGuard;
use crate::engine::currency::CurrentUntil;
use crate::engine::disk::salvage;
use crate::engine::error::EngineError;
use crate::engine::feeds::commits::CommitRing;
use crate::engine::feeds::ended_cache::EndedCache;
use crate::engine::log::Log;
use crate::engine::partition::idempotency::Window;
use crate::engine::partition::metadata::{Metadata, StoredPartition};
use crate::engine::partition::{KeyRange, PartitionState};
use crate::engine::remote::deferred::Deferred;
use crate::engine::shared::{Cell, Shared};
use crate::engine::stats::Counters;
use crate::engine::write::throttle::Throttle;
use crate::engine::{Engine, EngineConfig};
use crate::store::keys::{Incarnation, MetaValue, PartitionKey, StoreKey};
use crate::store::{Store, StoreError, Tree};

impl Engine {
    /// Opens the engine by loading the last checkpoint and replaying the log after it. Also advances and
    /// syncs the incarnation, so that no dot is ever used twice. Blocks on disk I/O.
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
        let earlier_wall_ms = latest_start(&*store, env.clock.wall_ms())?;
        let incarnation = advance_incarnation(&*store, &env.rng)?;
        let cells = load_cells(&*store, &config, &*env.clock)?;
        let StoredLog { blocks, next, hlc } = StoredLog::read(&*store)?;
        let global_filter = cells.last().map(|global| global.state.lock().make_global()).unwrap_or_default();
        // The upper 48 bits of a hybrid logical clock timestamp are the wall clock time in milliseconds.
        let earlier_wall_ms = earlier_wall_ms.max(hlc >> 16);
        // This matters only if a peer later reveals that the disk is an old snapshot. Peers may then have
        // deleted tombstones that the snapshot never received.
        let is_outdated =
            earlier_wall_ms > 0 && env.clock.wall_ms().saturating_sub(earlier_wall_ms) > RETENTION_MS;
        let shared = Shared {
            opened: Opened::new(
                DiskMark { incarnation: earlier_incarnation, synced_block: next },
                is_outdated,
                rollback,
            ),
            global_filter,
            log: Log::new(&config, blocks.clone(), next, hlc),
            commits: Arc::new(CommitRing::new(config.feed_bytes_max)),
            decode: DecodeLimits::default(),
            partial_keys: Arc::default(),
            idle_keys: Arc::default(),
            ended_cache: EndedCache::new(
                config.final_bytes_max,
                removed_before_ms(&config, env.clock.wall_ms()),
            ),
            jumps: AtomicU64::new(0),
            deferred: Mutex::new(Deferred::default()),
            deferred_added: Notify::new(),
            clock: Mutex::new(Hlc::starting_after(first_stamp(hlc, &config))),
            earlier_wall_ms,
            clock_guard: ClockGuard::new(config.clock_offset_max_ms),
            incarnation,
            replica: AtomicU16::new(0),
            cache_bytes: AtomicUsize::new(0),
            dirty_bytes: AtomicUsize::new(0),
            eviction_hand: AtomicUsize::new(0),
            reads: Mutex::default(),
            counters: Counters::default(),
            throttle: Throttle::default(),
            current_until: CurrentUntil::default(),
            population: Mutex::default(),
            checkpoint_wanted: Notify::new(),
            checkpointed: Notify::new(),
            checkpoint_gate: tokio::sync::Mutex::new(()),
            stop: CancellationToken::new(),
            store,
            config,
            env,
            cells,
        };
        let last = blocks.keys().next_back();
        shared.replay(
            blocks
                .keys()
                .filter(|block| !sojourn_model::injected_bug!(ReplayDropsLastBlock) || Some(*block) != last)
                .copied(),
        )?;
        shared.announce_partial_records();
        Ok(Arc::new(Self { shared: Arc::new(shared) }))
    }
}

impl Shared {
    fn announce_partial_records(&self) {
        for cell in &self.cells {
            cell.state.lock().partial().iter().for_each(|key| self.partial_keys.push(*key));
        }
    }
}

/// Returns the latest expiry time of the sessions that an earlier run may already have removed, in
/// milliseconds since the Unix epoch.
fn removed_before_ms(config: &EngineConfig, now_ms: u64) -> u64 {
    now_ms.saturating_sub(config.removal_margin_ms.saturating_add(config.clock_offset_max_ms))
}

/// Returns a timestamp above all those that this node assigned before a crash, even if the wall clock has
/// moved backward. That includes the timestamps of unsynced writes, because peers may have received those
/// writes.
fn first_stamp(logged: u64, config: &EngineConfig) -> u64 {
    match logged >> 16 {
        _ if sojourn_model::injected_bug!(ClockGoesBackAtStart) => 0,
        0 => logged,
        // Unsynced writes can be up to one sync interval newer than the last logged timestamp.
        logged_ms => from_wall_ms(logged_ms.saturating_add(config.sync_interval_ms)),
    }
}

/// Loads the state of every partition from the last checkpoint.
fn load_cells(store: &dyn Store, config: &EngineConfig, clock: &dyn Clock) -> Result<Vec<Cell>, EngineError> {
    let range = PartitionKey::range();
    let count = config.partitions().count();
    let mut stored: Vec<StoredPartition> =
        (0..count).map(|_| StoredPartition::Held(Box::default())).collect();
    let range = (&*range.from, &*range.to);
    for (place, bytes) in salvage::scan(store, Tree::Partitions, range, PartitionKey::BYTES, usize::MAX)? {
        let Partition(number) = PartitionKey::decode(&place)?.0;
        let slot = stored.get_mut(usize::from(number)).ok_or_else(|| StoreError::Unusable {
            detail: format!(
                "it contains partition {number}, but partition_count is {}",
                config.partition_count
            ),
        })?;
        *slot = match bytes.and_then(|bytes| Metadata::decode(bytes).ok()) {
            Some(decoded) => decoded,
            None => {
                sojourn_base::error!(
                    partition = number,
                    "corrupt partition metadata; rebuilding it from the records"
                );
                StoredPartition::Held(Box::new(rebuild_metadata(store, Partition(number))?))
            }
        };
        if let StoredPartition::Held(metadata) = slot {
            // Time spent waiting before the restart is not persisted, so both timers start over.
            metadata.vectors.advertise_refused_again(clock.wall_ms());
            metadata.ahead_of_log.wait_anew(clock.monotonic());
        }
    }
    let cell = |(partition, stored)| {
        let range = KeyRange::of(partition, config.partition_count);
        let window = Window::new(config.idempotency_items_max, config.idempotency_window_ms);
        let state = match stored {
            StoredPartition::Held(metadata) => PartitionState::new(range, *metadata, window),
            StoredPartition::Released { before_block } => {
                PartitionState::released_before(range, window, before_block)
            }
        };
        Cell { state: Mutex::new(state), advanced: Notify::new() }
    };
    Ok(config.partitions().zip(stored).map(cell).collect())
}
