//! The replication log, which is also the write-ahead log.
//!
//! Concurrent entries are packed into blocks. A single writer task writes closed blocks to the store and
//! syncs them, so all waiting callers share one sync (group commit). The newest blocks stay in memory for
//! peers that lag slightly.

mod block;
mod capacity;
mod capacity_state;
mod index;
pub(super) mod local_record_index;
mod position;
mod writer;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

pub use block::LogEntry;
pub(super) use block::{LogBlock, LogEntryView};
pub(super) use capacity_state::LogCapacity;
pub(super) use index::{ConsecutiveLogEntries, LogIndex};
pub use position::LogPosition;

use super::EngineConfig;
use crate::engine::error::EngineError;
use crate::store::keys::{LogBlockKey, StoreKey};
use crate::store::{Store, StoreError, Tree};

/// The log writer is woken early once this many full blocks are queued. Otherwise, it wakes only for its
/// periodic sync, or when a caller waits for it. Waking it for every block would cost two thread switches
/// each time.
const QUEUED_BLOCKS_TO_WAKE_WRITER: usize = 4;

/// The limit on unwritten entries divided by this value is the size of each reserve above it.
const BUFFER_RESERVE_DIVISOR: usize = 2;

/// How far the log writer has written and synced the log. Callers watch this to learn when their entries are
/// on disk.
#[derive(Debug, Clone, Default)]
struct WriterProgress {
    /// The number of the first log block that is not yet written to the store. All earlier blocks are
    /// written.
    first_unwritten_log_block: u64,
    /// The number of the first log block that is not yet synced to disk. All earlier blocks are synced.
    first_unsynced_log_block: u64,
    failure_reason: Option<Arc<str>>,
}

/// The log's mutable state, which one mutex protects.
#[derive(Debug)]
struct LogState {
    open_block: LogBlock,
    blocks_to_write: VecDeque<Arc<LogBlock>>,
    /// A cache of the newest completed blocks, by block number. The oldest are evicted when the cache exceeds
    /// its memory limit.
    recent_blocks: BTreeMap<u64, Arc<LogBlock>>,
    recent_blocks_bytes: usize,
    /// The total size of the entries that are not yet written to the store, in bytes.
    unwritten_bytes: usize,
    /// The size of each block in the store in bytes, by block number.
    stored_block_sizes: BTreeMap<u64, u64>,
    disk_bytes: u64,
    /// The total bytes written to the store since startup.
    bytes_written_since_startup: u64,
    is_write_requested: bool,
    is_sync_requested: bool,
    has_failed: bool,
}

impl LogState {
    /// Passes the open block to the writer, and returns its number.
    fn queue_open_block(&mut self) -> u64 {
        let block = Arc::new(self.open_block.finish_and_start_next());
        self.recent_blocks_bytes += block.memory_bytes();
        self.recent_blocks.insert(block.number, Arc::clone(&block));
        self.blocks_to_write.push_back(Arc::clone(&block));
        block.number
    }
}

/// A node's replication log, which contains the entries of all its partitions.
pub(super) struct ReplicationLog {
    state: Mutex<LogState>,
    writer_progress: watch::Sender<WriterProgress>,
    writer_wakeup: Notify,
    append_notify: Notify,
    block_bytes_max: usize,
    unwritten_bytes_max: usize,
    recent_blocks_bytes_max: usize,
}

impl ReplicationLog {
    /// Creates a log that continues after the blocks that are already on disk. `stored_block_sizes` maps the
    /// numbers of those blocks to their sizes in bytes.
    pub(super) fn new(
        config: &EngineConfig,
        stored_block_sizes: BTreeMap<u64, u64>,
        next_block: u64,
        hlc: u64,
    ) -> Self {
        let progress = WriterProgress {
            first_unwritten_log_block: next_block,
            first_unsynced_log_block: next_block,
            failure_reason: None,
        };
        let disk_bytes = stored_block_sizes.values().sum();
        let log_state = LogState {
            open_block: LogBlock::new(next_block, hlc),
            blocks_to_write: VecDeque::new(),
            recent_blocks: BTreeMap::new(),
            recent_blocks_bytes: 0,
            unwritten_bytes: 0,
            stored_block_sizes,
            disk_bytes,
            bytes_written_since_startup: 0,
            is_write_requested: false,
            is_sync_requested: false,
            has_failed: false,
        };
        Self {
            state: Mutex::new(log_state),
            writer_progress: watch::Sender::new(progress),
            writer_wakeup: Notify::new(),
            append_notify: Notify::new(),
            block_bytes_max: config.block_bytes_max,
            unwritten_bytes_max: config.log_pending_bytes_max,
            recent_blocks_bytes_max: config.log_memory_bytes_max,
        }
    }

    /// Appends an entry whose timestamp is `hlc`, and returns the number of the block that contains it.
    ///
    /// Each block header stores the highest timestamp so far, and a restart waits for the wall clock to reach
    /// it. A timestamp above `hlc_max` came from a wrong clock. It is not carried over to later headers, so
    /// that it cannot delay every restart.
    pub(super) fn append(&self, entry: LogEntryView<'_>, hlc: u64, hlc_max: u64) -> Result<u64, EngineError> {
        let mut log_state = self.state.lock();
        if log_state.has_failed {
            return Err(self.log_failed_error());
        }
        if log_state.open_block.highest_timestamp > hlc_max && hlc <= hlc_max {
            // The open block may contain a write with the too-high timestamp. Close it with its header
            // intact, and lower only the next block's timestamp.
            self.close_open_block(&mut log_state);
            log_state.open_block.highest_timestamp = hlc;
        }
        let bytes = entry.memory_bytes();
        log_state.open_block.push(entry);
        log_state.unwritten_bytes += bytes;
        log_state.open_block.highest_timestamp = log_state.open_block.highest_timestamp.max(hlc);
        let number = log_state.open_block.number;
        let is_full = log_state.open_block.memory_bytes() >= self.block_bytes_max;
        if is_full {
            self.close_open_block(&mut log_state);
        }
        let should_wake_writer = is_full && log_state.blocks_to_write.len() >= QUEUED_BLOCKS_TO_WAKE_WRITER;
        drop(log_state);
        if should_wake_writer {
            self.writer_wakeup.notify_one();
        }
        self.append_notify.notify_waiters();
        Ok(number)
    }

    /// Ends the current log block unless it is empty, and returns the number of the block that will receive
    /// the next entry.
    pub(super) fn start_new_block(&self) -> u64 {
        let mut log_state = self.state.lock();
        self.close_open_block(&mut log_state);
        log_state.open_block.number
    }

    fn close_open_block(&self, log_state: &mut LogState) {
        if !log_state.open_block.is_empty() {
            log_state.queue_open_block();
        }
    }

    /// Writes and syncs a block, even if it is empty.
    pub(super) async fn force_sync(&self) -> Result<(), EngineError> {
        let block = self.state.lock().queue_open_block();
        self.wait_until_synced(block).await
    }

    /// Applies backpressure by waiting until the size of the unwritten entries is below its limit.
    pub(super) async fn wait_for_buffer_capacity(&self, reserves: usize) -> Result<(), EngineError> {
        if self.has_buffer_capacity(reserves) {
            return Ok(());
        }
        let mut progress = self.writer_progress.subscribe();
        loop {
            // Mark the progress as seen before checking the capacity, so that a write that completes in
            // between still wakes `changed`.
            if let Some(failed) = &progress.borrow_and_update().failure_reason {
                return Err(EngineError::not_ready(failed.as_ref()));
            }
            if self.has_buffer_capacity(reserves) {
                return Ok(());
            }
            self.writer_wakeup.notify_one();
            if progress.changed().await.is_err() {
                return Err(EngineError::not_ready("the storage engine has stopped"));
            }
        }
    }

    /// Returns whether the log has not failed and the size of its unwritten entries is below the limit.
    pub(super) fn has_buffer_capacity(&self, reserves: usize) -> bool {
        let log_state = self.state.lock();
        let reserve = self.unwritten_bytes_max / BUFFER_RESERVE_DIVISOR * reserves;
        !log_state.has_failed && log_state.unwritten_bytes < self.unwritten_bytes_max.saturating_add(reserve)
    }

    /// Waits until `block` is synced to disk.
    pub(super) async fn wait_until_synced(&self, block: u64) -> Result<(), EngineError> {
        self.wait_until_block_written_or_synced(block, true).await
    }

    /// Returns the number of the first block that is not yet synced to disk.
    pub(super) fn first_unsynced_block(&self) -> u64 {
        self.writer_progress.borrow().first_unsynced_log_block
    }

    /// Waits until `block` is written to the store, though not necessarily synced.
    pub(super) async fn wait_until_block_written(&self, block: u64) -> Result<(), EngineError> {
        self.wait_until_block_written_or_synced(block, false).await
    }

    async fn wait_until_block_written_or_synced(&self, block: u64, sync: bool) -> Result<(), EngineError> {
        let is_reached = |progress: &WriterProgress| {
            (if sync { progress.first_unsynced_log_block } else { progress.first_unwritten_log_block })
                > block
        };
        let mut progress = self.writer_progress.subscribe();
        if !is_reached(&progress.borrow()) {
            let mut log_state = self.state.lock();
            log_state.is_sync_requested |= sync;
            log_state.is_write_requested = true;
            drop(log_state);
            self.writer_wakeup.notify_one();
        }
        let reached = progress.wait_for(|now| now.failure_reason.is_some() || is_reached(now)).await;
        match reached {
            // A block that reached the disk before the log failed still counts as a success.
            Ok(now) if is_reached(&now) => Ok(()),
            Ok(now) => Err(EngineError::not_ready(
                now.failure_reason.as_deref().unwrap_or("the replication log has failed"),
            )),
            Err(_) => Err(EngineError::not_ready("the storage engine has stopped")),
        }
    }

    /// Returns the number of the newest log block that contains entries. If the block that is being filled is
    /// still empty, that is the block before it.
    pub(super) fn newest_block_number(&self) -> Option<u64> {
        let log_state = self.state.lock();
        if log_state.open_block.is_empty() {
            log_state.open_block.number.checked_sub(1)
        } else {
            Some(log_state.open_block.number)
        }
    }

    /// Waits until the log writer is woken early, because a caller needs a write or a sync, or several blocks
    /// are queued.
    pub(super) async fn wait_for_writer_wakeup(&self) {
        self.writer_wakeup.notified().await;
    }

    /// Marks the log as failed, which permanently rejects all further writes. [`Self::save`] can still
    /// store the earlier ones.
    pub(super) fn mark_failed(&self, detail: &str) {
        self.state.lock().has_failed = true;
        self.writer_progress.send_modify(|progress| {
            progress.failure_reason.get_or_insert_with(|| detail.into());
        });
    }

    /// Returns a not-ready error with the reason if the log has failed.
    pub(super) fn check_health(&self) -> Result<(), EngineError> {
        match &self.writer_progress.borrow().failure_reason {
            Some(detail) => Err(EngineError::not_ready(detail.as_ref())),
            None => Ok(()),
        }
    }

    /// Waits until the log fails or is shut down.
    pub(super) async fn wait_for_failure(&self) {
        // The sender lives as long as the log.
        let _ = self.writer_progress.subscribe().wait_for(|progress| progress.failure_reason.is_some()).await;
    }

    fn log_failed_error(&self) -> EngineError {
        self.check_health().err().unwrap_or_else(|| EngineError::not_ready("the replication log has failed"))
    }

    /// Returns the log block with the given number, if it is still in memory.
    pub(super) fn cached_block(&self, number: u64) -> Option<Arc<LogBlock>> {
        let log_state = self.state.lock();
        if number == log_state.open_block.number {
            return Some(Arc::new(log_state.open_block.clone()));
        }
        log_state.recent_blocks.get(&number).cloned()
    }

    /// Syncs the log, and returns the numbers of the blocks that contain all of its entries so far.
    pub(super) async fn sync_and_list_blocks(&self) -> Result<Vec<u64>, EngineError> {
        if let Some(newest) = self.newest_block_number() {
            self.wait_until_synced(newest).await?;
        }
        Ok(self.state.lock().stored_block_sizes.keys().copied().collect())
    }

    /// Returns the number of the oldest block that remains if the log is truncated to `bytes_max`.
    pub(super) fn first_block_within(&self, bytes_max: u64) -> u64 {
        let log_state = self.state.lock();
        let mut remaining_bytes = log_state.disk_bytes;
        let excess = log_state.stored_block_sizes.iter().take_while(|(_, size)| {
            let is_excess = remaining_bytes > bytes_max;
            remaining_bytes = remaining_bytes.saturating_sub(**size);
            is_excess
        });
        excess.last().map_or(0, |(number, _)| number + 1)
    }

    /// Returns the total bytes written to disk since startup.
    pub(super) fn bytes_written_since_startup(&self) -> u64 {
        self.state.lock().bytes_written_since_startup
    }

    /// Returns the log's size on disk and the size of its unwritten entries, both in bytes.
    pub(super) fn disk_and_unwritten_bytes(&self) -> (u64, usize) {
        let log_state = self.state.lock();
        (log_state.disk_bytes, log_state.unwritten_bytes)
    }
}

/// Reads and decodes a block from the store. Returns `None` if the block does not exist.
pub(super) fn read_block(store: &dyn Store, number: u64) -> Result<Option<LogBlock>, StoreError> {
    let Some(bytes) = store.get(Tree::Log, &LogBlockKey(number).encode())? else { return Ok(None) };
    decode_block(number, bytes).map(Some)
}

pub(super) fn decode_block(number: u64, bytes: Vec<u8>) -> Result<LogBlock, StoreError> {
    LogBlock::decode(number, &bytes).map_err(|error| StoreError::Corrupt {
        place: format!("log block {number}"),
        detail: error.to_string(),
    })
}
