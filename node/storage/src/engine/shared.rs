//! The state that the engine's calls and workers share.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use sojourn_base::env::Environment;
use sojourn_model::session::{DecodeLimits, Hlc, Key, Partition};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::EngineConfig;
use super::checkpoint::rollback::Opened;
use super::clock::ClockGuard;
use super::currency::CurrentUntil;
use super::disk::load::Reads;
use super::error::EngineError;
use super::feeds::commits::CommitRing;
use super::feeds::ended_cache::EndedCache;
use super::feeds::keys::KeyQueue;
use super::log::Log;
use super::partition::{GlobalFilter, PartitionState};
use super::population::Population;
use super::remote::deferred::Deferred;
use super::stats::Counters;
use super::write::throttle::Throttle;
use crate::store::Store;

/// One partition, and the tasks that wait for it.
pub(super) struct Cell {
    pub(super) state: Mutex<PartitionState>,
    /// Notified when the version vector has advanced, or the partition can be held again.
    pub(super) advanced: Notify,
}

/// See the module.
pub(super) struct Shared {
    pub(super) store: Arc<dyn Store>,
    pub(super) config: EngineConfig,
    pub(super) decode: DecodeLimits,
    pub(super) env: Environment,
    /// By partition number; the last one is the global partition.
    pub(super) cells: Vec<Cell>,
    pub(super) global_filter: Arc<GlobalFilter>,
    pub(super) log: Log,
    pub(super) commits: Arc<CommitRing>,
    /// Keys of records that have become partial, for replication to complete.
    pub(super) partial_keys: Arc<KeyQueue>,
    /// Keys of sessions that seem to be idle, for replication to ask the other replicas about.
    pub(super) idle_keys: Arc<KeyQueue>,
    pub(super) ended_cache: EndedCache,
    /// How often a version vector has moved without the log.
    pub(super) jumps: AtomicU64,
    pub(super) deferred: Mutex<Deferred>,
    pub(super) deferred_added: Notify,
    pub(super) clock: Mutex<Hlc>,
    /// The latest wall clock time that the disk named at the start, in milliseconds.
    pub(super) earlier_wall_ms: u64,
    pub(super) clock_guard: ClockGuard,
    pub(super) incarnation: u32,
    /// 0 until the node knows its replica id.
    pub(super) replica: AtomicU16,
    /// Memory taken by cached records.
    pub(super) cache_bytes: AtomicUsize,
    /// Memory taken by records that wait for their checkpoint.
    pub(super) dirty_bytes: AtomicUsize,
    /// The partition from which records are evicted next, modulo the number of partitions.
    pub(super) eviction_hand: AtomicUsize,
    pub(super) reads: Mutex<Reads>,
    pub(super) counters: Counters,
    pub(super) throttle: Throttle,
    pub(super) current_until: CurrentUntil,
    pub(super) opened: Opened,
    pub(super) population: Mutex<Population>,
    pub(super) checkpoint_wanted: Notify,
    pub(super) checkpointed: Notify,
    /// Held while a checkpoint runs, and by whatever must not run beside one.
    pub(super) checkpoint_gate: tokio::sync::Mutex<()>,
    pub(super) stop: CancellationToken,
}

impl Shared {
    pub(super) fn cell(&self, partition: Partition) -> Option<&Cell> {
        self.cells.get(usize::from(partition.0))
    }

    pub(super) fn cell_of(&self, key: &Key) -> Result<(Partition, &Cell), EngineError> {
        let partition = key.partition(self.config.partition_count);
        let cell = self.cell(partition).ok_or_else(|| no_partition(partition))?;
        Ok((partition, cell))
    }

    /// Runs `act` under the partition's lock, and updates the totals of the memory that records
    /// take.
    pub(super) fn with<T>(&self, cell: &Cell, act: impl FnOnce(&mut PartitionState) -> T) -> T {
        let mut state = cell.state.lock();
        let before = state.bytes();
        let result = act(&mut state);
        let after = state.bytes();
        drop(state);
        if after == before {
            return result;
        }
        account(&self.cache_bytes, before.0, after.0);
        let (dirty_before, dirty_after) = account(&self.dirty_bytes, before.1, after.1);
        // Just before writers would have to wait for one: earlier, many large sessions that change all the time would be
        // written again and again. Only who comes past this mark asks.
        let much = self.config.dirty_bytes_max() / 16 * 15;
        if dirty_before < much && dirty_after >= much {
            self.checkpoint_wanted.notify_one();
        }
        result
    }
}

/// Gives the total before and after it.
fn account(total: &AtomicUsize, before: usize, after: usize) -> (usize, usize) {
    if after >= before {
        let total_before = total.fetch_add(after - before, Ordering::Relaxed);
        (total_before, total_before + (after - before))
    } else {
        let total_before = total.fetch_sub(before - after, Ordering::Relaxed);
        (total_before, total_before.saturating_sub(before - after))
    }
}

pub(super) fn no_partition(partition: Partition) -> EngineError {
    EngineError::invalid("partition", format!("{} does not exist", partition.0))
}
