//! The replication log, which is also the write-ahead log.
//!
//! Concurrent entries are packed into blocks. A single writer task writes closed blocks to the store and
//! syncs them, so all waiting callers share one sync (group commit). The newest blocks stay in memory for
//! peers that lag slightly.

mod block;
mod index;
mod place;
mod writer;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

pub use block::LogEntry;
pub(super) use block::{Block, EntryView};
pub(super) use index::{Index, Run};
pub use place::LogPlace;

use super::EngineConfig;
use crate::engine::error::EngineError;
use crate::store::keys::{BlockKey, StoreKey};
use crate::store::{Store, StoreError, Tree};

/// The number of closed blocks that wakes the writer when no caller is waiting and the sync interval has not
/// elapsed. Blocks are batched because each wakeup costs two thread switches.
const DUE_BLOCKS: usize = 4;

/// The log writer's progress, which waiting callers watch.
#[derive(Debug, Clone, Default)]
struct Progress {
    /// All blocks with a lower number have been written to the store.
    written: u64,
    /// All blocks with a lower number have been synced to disk.
    synced: u64,
    failed: Option<Arc<str>>,
}

/// The log's mutable state, which one mutex protects.
#[derive(Debug)]
struct Blocks {
    open: Block,
    closed: VecDeque<Arc<Block>>,
    /// Recently closed blocks by number, which are cached until they exceed the memory limit.
    recent: BTreeMap<u64, Arc<Block>>,
    recent_bytes: usize,
    /// The total size of the entries that are not yet written to the store, in bytes.
    pending_bytes: usize,
    /// The size of each block in the store in bytes, by block number.
    on_disk: BTreeMap<u64, u64>,
    disk_bytes: u64,
    /// The total bytes written to the store since startup.
    written_bytes: u64,
    write_wanted: bool,
    sync_wanted: bool,
    failed: bool,
}

/// A node's replication log, which contains the entries of all its partitions.
pub(super) struct Log {
    blocks: Mutex<Blocks>,
    progress: watch::Sender<Progress>,
    wake: Notify,
    grown: Notify,
    block_bytes_max: usize,
    pending_bytes_max: usize,
    memory_bytes_max: usize,
    disk_bytes_max: u64,
}

impl Log {
    /// Creates a log that continues after the blocks that are already on disk. `on_disk` maps their numbers
    /// to their sizes in bytes.
    pub(super) fn new(config: &EngineConfig, on_disk: BTreeMap<u64, u64>, next: u64, hlc: u64) -> Self {
        let progress = Progress { written: next, synced: next, failed: None };
        let disk_bytes = on_disk.values().sum();
        let blocks = Blocks {
            open: Block::new(next, hlc),
            closed: VecDeque::new(),
            recent: BTreeMap::new(),
            recent_bytes: 0,
            pending_bytes: 0,
            on_disk,
            disk_bytes,
            written_bytes: 0,
            write_wanted: false,
            sync_wanted: false,
            failed: false,
        };
        Self {
            blocks: Mutex::new(blocks),
            progress: watch::Sender::new(progress),
            wake: Notify::new(),
            grown: Notify::new(),
            block_bytes_max: config.block_bytes_max,
            pending_bytes_max: config.log_pending_bytes_max,
            memory_bytes_max: config.log_memory_bytes_max,
            disk_bytes_max: config.log_disk_bytes_max,
        }
    }

    /// Appends an entry, and returns the number of the block that contains it.
    ///
    /// Timestamps above `hlc_max` came from a wrong clock, and are not carried forward into later block
    /// headers. Otherwise, every restart would wait for the wall clock to reach such a timestamp.
    pub(super) fn append(&self, entry: EntryView<'_>, hlc: u64, hlc_max: u64) -> Result<u64, EngineError> {
        let mut blocks = self.blocks.lock();
        if blocks.failed {
            return Err(self.failure());
        }
        if blocks.open.hlc > hlc_max && hlc <= hlc_max {
            // The open block may contain a write with the too-high timestamp. Close it with its header
            // intact, and lower only the next block's timestamp.
            self.close(&mut blocks);
            blocks.open.hlc = hlc;
        }
        let bytes = entry.bytes();
        blocks.open.push(entry);
        blocks.pending_bytes += bytes;
        blocks.open.hlc = blocks.open.hlc.max(hlc);
        let number = blocks.open.number;
        let is_full = blocks.open.bytes() >= self.block_bytes_max;
        if is_full {
            self.close(&mut blocks);
        }
        let is_due = is_full && blocks.closed.len() >= DUE_BLOCKS;
        drop(blocks);
        if is_due {
            self.wake.notify_one();
        }
        self.grown.notify_waiters();
        Ok(number)
    }

    /// Closes the open block unless it is empty, and returns the number of the block that receives the next
    /// entry.
    pub(super) fn cut(&self) -> u64 {
        let mut blocks = self.blocks.lock();
        self.close(&mut blocks);
        blocks.open.number
    }

    fn close(&self, blocks: &mut Blocks) {
        if blocks.open.is_empty() {
            return;
        }
        let block = Arc::new(blocks.open.close());
        blocks.recent_bytes += block.bytes();
        blocks.recent.insert(block.number, Arc::clone(&block));
        blocks.closed.push_back(block);
    }

    /// Applies backpressure by waiting until the size of the unwritten entries is below its limit.
    pub(super) async fn wait_for_room(&self) -> Result<(), EngineError> {
        if self.has_room() {
            return Ok(());
        }
        let mut progress = self.progress.subscribe();
        loop {
            // Mark the progress as seen before checking the capacity, so that a write that completes in
            // between still wakes `changed`.
            if let Some(failed) = &progress.borrow_and_update().failed {
                return Err(EngineError::not_ready(failed.as_ref()));
            }
            if self.has_room() {
                return Ok(());
            }
            self.wake.notify_one();
            if progress.changed().await.is_err() {
                return Err(EngineError::not_ready("the storage engine has stopped"));
            }
        }
    }

    /// Returns whether the log has not failed and the size of its unwritten entries is below the limit.
    pub(super) fn has_room(&self) -> bool {
        let blocks = self.blocks.lock();
        !blocks.failed && blocks.pending_bytes < self.pending_bytes_max
    }

    /// Waits until `block` is synced to disk.
    pub(super) async fn synced(&self, block: u64) -> Result<(), EngineError> {
        self.wait(block, true).await
    }

    /// Returns the number of the first block that is not yet synced to disk.
    pub(super) fn synced_below(&self) -> u64 {
        self.progress.borrow().synced
    }

    /// Waits until `block` is written to the store, though not necessarily synced.
    pub(super) async fn written(&self, block: u64) -> Result<(), EngineError> {
        self.wait(block, false).await
    }

    async fn wait(&self, block: u64, sync: bool) -> Result<(), EngineError> {
        let is_reached =
            |progress: &Progress| (if sync { progress.synced } else { progress.written }) > block;
        let mut progress = self.progress.subscribe();
        if !is_reached(&progress.borrow()) {
            let mut blocks = self.blocks.lock();
            blocks.sync_wanted |= sync;
            blocks.write_wanted = true;
            drop(blocks);
            self.wake.notify_one();
        }
        let reached = progress.wait_for(|now| now.failed.is_some() || is_reached(now)).await;
        match reached {
            // A block that reached the disk before the log failed still counts as a success.
            Ok(now) if is_reached(&now) => Ok(()),
            Ok(now) => {
                Err(EngineError::not_ready(now.failed.as_deref().unwrap_or("the replication log has failed")))
            }
            Err(_) => Err(EngineError::not_ready("the storage engine has stopped")),
        }
    }

    /// Returns the number of the newest block that contains entries. If the log is empty, this is the number
    /// that precedes the open block's.
    pub(super) fn newest(&self) -> Option<u64> {
        let blocks = self.blocks.lock();
        if blocks.open.is_empty() { blocks.open.number.checked_sub(1) } else { Some(blocks.open.number) }
    }

    /// Waits until the writer has work to do before the next sync interval.
    pub(super) async fn woken(&self) {
        self.wake.notified().await;
    }

    /// Stops all writing permanently. After a failed write or sync, the disk's contents cannot be trusted.
    pub(super) fn fail(&self, detail: &str) {
        self.blocks.lock().failed = true;
        self.progress.send_modify(|progress| {
            progress.failed.get_or_insert_with(|| detail.into());
        });
    }

    /// Returns a not-ready error with the reason if the log has failed.
    pub(super) fn health(&self) -> Result<(), EngineError> {
        match &self.progress.borrow().failed {
            Some(detail) => Err(EngineError::not_ready(detail.as_ref())),
            None => Ok(()),
        }
    }

    /// Waits until the log fails or is shut down.
    pub(super) async fn failed(&self) {
        // The sender lives as long as the log.
        let _ = self.progress.subscribe().wait_for(|progress| progress.failed.is_some()).await;
    }

    fn failure(&self) -> EngineError {
        self.health().err().unwrap_or_else(|| EngineError::not_ready("the replication log has failed"))
    }

    /// Returns the block with this number if it is still in memory.
    pub(super) fn in_memory(&self, number: u64) -> Option<Arc<Block>> {
        let blocks = self.blocks.lock();
        if number == blocks.open.number {
            return Some(Arc::new(blocks.open.clone()));
        }
        blocks.recent.get(&number).cloned()
    }

    /// Returns the total bytes written to disk since startup.
    pub(super) fn written_bytes(&self) -> u64 {
        self.blocks.lock().written_bytes
    }

    /// Returns whether the log exceeds its size limit on disk. A checkpoint allows it to be truncated.
    pub(super) fn is_too_large(&self) -> bool {
        self.blocks.lock().disk_bytes > self.disk_bytes_max
    }

    /// Returns the log's size on disk and the size of its unwritten entries, both in bytes.
    pub(super) fn sizes(&self) -> (u64, usize) {
        let blocks = self.blocks.lock();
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
