//! The replication log, which is also the write-ahead log.
//!
//! Concurrent entries are packed into blocks. A single writer task writes closed blocks to the store and
//! syncs them, so all waiting callers share one sync (group commit). The newest blocks stay in memory for
//! peers that lag slightly.

mod block;
mod index;
mod position;
mod writer;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

pub use block::LogEntry;
pub(super) use block::{Block, EntryView};
pub(super) use index::{EntryRun, LogIndex};
pub use position::LogPosition;

// Former names of the items above.
#[allow(deprecated, reason = "released paths keep working")]
#[doc(hidden)]
pub use self::position::LogPlace;

use super::EngineConfig;
use crate::engine::error::EngineError;
use crate::store::keys::{BlockKey, StoreKey};
use crate::store::{Store, StoreError, Tree};

/// The number of queued log blocks at which the writer is woken early, without waiting for its periodic sync
/// or for a caller that needs a write. Waking it for every block would cost two thread switches each time.
const WRITER_WAKE_BLOCKS: usize = 4;

/// How far the log writer has written and synced the log. Callers watch this to learn when their entries are
/// on disk.
#[derive(Debug, Clone, Default)]
struct WriterProgress {
    /// The number of the first log block that is not yet written to the store. All earlier blocks are
    /// written.
    written_below: u64,
    /// The number of the first log block that is not yet synced to disk. All earlier blocks are synced.
    synced_below: u64,
    failure_reason: Option<Arc<str>>,
}

/// The log's mutable state, which one mutex protects.
#[derive(Debug)]
struct LogState {
    open_block: Block,
    write_queue: VecDeque<Arc<Block>>,
    /// A cache of the newest completed blocks, by block number. The oldest are evicted when the cache exceeds
    /// its memory limit.
    recent_blocks: BTreeMap<u64, Arc<Block>>,
    recent_bytes: usize,
    /// The total size of the entries that are not yet written to the store, in bytes.
    pending_bytes: usize,
    /// The size of each block in the store in bytes, by block number.
    stored_block_sizes: BTreeMap<u64, u64>,
    disk_bytes: u64,
    /// The total bytes written to the store since startup.
    written_bytes: u64,
    write_requested: bool,
    sync_requested: bool,
    has_failed: bool,
}

/// A node's replication log, which contains the entries of all its partitions.
pub(super) struct Log {
    state: Mutex<LogState>,
    progress: watch::Sender<WriterProgress>,
    writer_wakeup: Notify,
    entry_appended: Notify,
    block_bytes_max: usize,
    pending_bytes_max: usize,
    memory_bytes_max: usize,
    disk_bytes_max: u64,
}

impl Log {
    /// Creates a log that continues after the blocks that are already on disk. `stored_block_sizes` maps the
    /// numbers of those blocks to their sizes in bytes.
    pub(super) fn new(
        config: &EngineConfig,
        stored_block_sizes: BTreeMap<u64, u64>,
        next_block: u64,
        hlc: u64,
    ) -> Self {
        let progress =
            WriterProgress { written_below: next_block, synced_below: next_block, failure_reason: None };
        let disk_bytes = stored_block_sizes.values().sum();
        let blocks = LogState {
            open_block: Block::new(next_block, hlc),
            write_queue: VecDeque::new(),
            recent_blocks: BTreeMap::new(),
            recent_bytes: 0,
            pending_bytes: 0,
            stored_block_sizes,
            disk_bytes,
            written_bytes: 0,
            write_requested: false,
            sync_requested: false,
            has_failed: false,
        };
        Self {
            state: Mutex::new(blocks),
            progress: watch::Sender::new(progress),
            writer_wakeup: Notify::new(),
            entry_appended: Notify::new(),
            block_bytes_max: config.block_bytes_max,
            pending_bytes_max: config.log_pending_bytes_max,
            memory_bytes_max: config.log_memory_bytes_max,
            disk_bytes_max: config.log_disk_bytes_max,
        }
    }

    /// Appends an entry whose timestamp is `hlc`, and returns the number of the block that contains it.
    ///
    /// Each block header stores the highest timestamp so far. A timestamp above `hlc_max` came from a wrong
    /// clock, and is not carried forward into later headers. Otherwise, every restart would wait for the wall
    /// clock to reach that timestamp.
    pub(super) fn append(&self, entry: EntryView<'_>, hlc: u64, hlc_max: u64) -> Result<u64, EngineError> {
        let mut blocks = self.state.lock();
        if blocks.has_failed {
            return Err(self.failure_error());
        }
        if blocks.open_block.highest_hlc > hlc_max && hlc <= hlc_max {
            // The open block may contain a write with the too-high timestamp. Close it with its header
            // intact, and lower only the next block's timestamp.
            self.close_open_block(&mut blocks);
            blocks.open_block.highest_hlc = hlc;
        }
        let bytes = entry.memory_bytes();
        blocks.open_block.push(entry);
        blocks.pending_bytes += bytes;
        blocks.open_block.highest_hlc = blocks.open_block.highest_hlc.max(hlc);
        let number = blocks.open_block.number;
        let is_full = blocks.open_block.memory_bytes() >= self.block_bytes_max;
        if is_full {
            self.close_open_block(&mut blocks);
        }
        let should_wake_writer = is_full && blocks.write_queue.len() >= WRITER_WAKE_BLOCKS;
        drop(blocks);
        if should_wake_writer {
            self.writer_wakeup.notify_one();
        }
        self.entry_appended.notify_waiters();
        Ok(number)
    }

    /// Ends the current log block unless it is empty, and returns the number of the block that will receive
    /// the next entry.
    pub(super) fn start_new_block(&self) -> u64 {
        let mut blocks = self.state.lock();
        self.close_open_block(&mut blocks);
        blocks.open_block.number
    }

    fn close_open_block(&self, blocks: &mut LogState) {
        if blocks.open_block.is_empty() {
            return;
        }
        let block = Arc::new(blocks.open_block.close());
        blocks.recent_bytes += block.memory_bytes();
        blocks.recent_blocks.insert(block.number, Arc::clone(&block));
        blocks.write_queue.push_back(block);
    }

    /// Applies backpressure by waiting until the size of the unwritten entries is below its limit.
    pub(super) async fn wait_for_capacity(&self) -> Result<(), EngineError> {
        if self.has_capacity() {
            return Ok(());
        }
        let mut progress = self.progress.subscribe();
        loop {
            // Mark the progress as seen before checking the capacity, so that a write that completes in
            // between still wakes `changed`.
            if let Some(failed) = &progress.borrow_and_update().failure_reason {
                return Err(EngineError::not_ready(failed.as_ref()));
            }
            if self.has_capacity() {
                return Ok(());
            }
            self.writer_wakeup.notify_one();
            if progress.changed().await.is_err() {
                return Err(EngineError::not_ready("the storage engine has stopped"));
            }
        }
    }

    /// Returns whether the log has not failed and the size of its unwritten entries is below the limit.
    pub(super) fn has_capacity(&self) -> bool {
        let blocks = self.state.lock();
        !blocks.has_failed && blocks.pending_bytes < self.pending_bytes_max
    }

    /// Waits until `block` is synced to disk.
    pub(super) async fn wait_until_synced(&self, block: u64) -> Result<(), EngineError> {
        self.wait_for_block(block, true).await
    }

    /// Returns the number of the first block that is not yet synced to disk.
    pub(super) fn synced_below(&self) -> u64 {
        self.progress.borrow().synced_below
    }

    /// Waits until `block` is written to the store, though not necessarily synced.
    pub(super) async fn wait_until_written(&self, block: u64) -> Result<(), EngineError> {
        self.wait_for_block(block, false).await
    }

    async fn wait_for_block(&self, block: u64, sync: bool) -> Result<(), EngineError> {
        let is_reached = |progress: &WriterProgress| {
            (if sync { progress.synced_below } else { progress.written_below }) > block
        };
        let mut progress = self.progress.subscribe();
        if !is_reached(&progress.borrow()) {
            let mut blocks = self.state.lock();
            blocks.sync_requested |= sync;
            blocks.write_requested = true;
            drop(blocks);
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

    /// Returns the number of the newest log block that contains entries. If the log has no entries, returns
    /// the number just before that of the block that is being filled.
    pub(super) fn newest_block(&self) -> Option<u64> {
        let blocks = self.state.lock();
        if blocks.open_block.is_empty() {
            blocks.open_block.number.checked_sub(1)
        } else {
            Some(blocks.open_block.number)
        }
    }

    /// Waits until the log writer is woken early, because a caller needs a write or a sync, or several blocks
    /// are queued.
    pub(super) async fn wait_for_work(&self) {
        self.writer_wakeup.notified().await;
    }

    /// Marks the log as failed, which permanently rejects all further writes. The log cannot recover, because
    /// the disk's contents are unknown after a failed write or sync.
    pub(super) fn mark_failed(&self, detail: &str) {
        self.state.lock().has_failed = true;
        self.progress.send_modify(|progress| {
            progress.failure_reason.get_or_insert_with(|| detail.into());
        });
    }

    /// Returns a not-ready error with the reason if the log has failed.
    pub(super) fn check_health(&self) -> Result<(), EngineError> {
        match &self.progress.borrow().failure_reason {
            Some(detail) => Err(EngineError::not_ready(detail.as_ref())),
            None => Ok(()),
        }
    }

    /// Waits until the log fails or is shut down.
    pub(super) async fn wait_for_failure(&self) {
        // The sender lives as long as the log.
        let _ = self.progress.subscribe().wait_for(|progress| progress.failure_reason.is_some()).await;
    }

    fn failure_error(&self) -> EngineError {
        self.check_health().err().unwrap_or_else(|| EngineError::not_ready("the replication log has failed"))
    }

    /// Returns the log block with the given number, if it is still in memory.
    pub(super) fn cached_block(&self, number: u64) -> Option<Arc<Block>> {
        let blocks = self.state.lock();
        if number == blocks.open_block.number {
            return Some(Arc::new(blocks.open_block.clone()));
        }
        blocks.recent_blocks.get(&number).cloned()
    }

    /// Returns the total bytes written to disk since startup.
    pub(super) fn written_bytes(&self) -> u64 {
        self.state.lock().written_bytes
    }

    /// Returns whether the log exceeds its size limit on disk.
    pub(super) fn is_too_large(&self) -> bool {
        self.state.lock().disk_bytes > self.disk_bytes_max
    }

    /// Returns the log's size on disk and the size of its unwritten entries, both in bytes.
    pub(super) fn disk_and_pending_bytes(&self) -> (u64, usize) {
        let blocks = self.state.lock();
        (blocks.disk_bytes, blocks.pending_bytes)
    }
}

/// Reads and decodes a block from the store. Returns `None` if the block does not exist.
pub(super) fn read_block(store: &dyn Store, number: u64) -> Result<Option<Block>, StoreError> {
    let Some(bytes) = store.get(Tree::Log, &BlockKey(number).encode())? else { return Ok(None) };
    decode_block(number, bytes).map(Some)
}

pub(super) fn decode_block(number: u64, bytes: Vec<u8>) -> Result<Block, StoreError> {
    Block::decode(number, &bytes).map_err(|error| StoreError::Corrupt {
        place: format!("log block {number}"),
        detail: error.to_string(),
    })
}
