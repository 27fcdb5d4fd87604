//! The log's disk operations: writing blocks, syncing them and deleting old ones.

use std::sync::Arc;

use super::{LogBlock, LogEntryView, LogState, ReplicationLog, read_block};
use crate::store::keys::{LogBlockKey, StoreKey};
use crate::store::{Batch, Store, StoreError, Tree};

/// The maximum number of old log blocks to delete in one write batch.
const BLOCK_DELETES_PER_BATCH_MAX: usize = 64;

/// The blocks for the log writer to write next, and whether to sync afterward.
pub(in crate::engine) struct LogWriteJob {
    blocks: Vec<Arc<LogBlock>>,
    /// The number of the first block that the job does not cover.
    end: u64,
    should_sync: bool,
}

impl ReplicationLog {
    /// Takes the log writer's next job, or returns `None` if there is nothing to do. With `flush_all`, the
    /// job also includes the partly filled current block, and syncs everything.
    pub(in crate::engine) fn take_next_disk_write_job(&self, flush_all: bool) -> Option<LogWriteJob> {
        let mut blocks = self.state.lock();
        if blocks.has_failed { None } else { self.take_job(&mut blocks, flush_all) }
    }

    /// Writes and syncs all entries, even if the log has failed. Blocks on disk I/O.
    pub(in crate::engine) fn save(&self, store: &dyn Store) -> Result<(), StoreError> {
        let job = self.take_job(&mut self.state.lock(), true);
        job.map_or(Ok(()), |job| self.write_blocks(store, &job))
    }

    fn take_job(&self, blocks: &mut LogState, flush_all: bool) -> Option<LogWriteJob> {
        let sync_wanted = std::mem::take(&mut blocks.is_sync_requested);
        let write_wanted = std::mem::take(&mut blocks.is_write_requested);
        // A waiting caller's entry may be in the open block, so close that block even if it is not full.
        if flush_all || sync_wanted || write_wanted {
            self.close_open_block(blocks);
        }
        let unsynced = self.first_unsynced_block() < blocks.open_block.number;
        let work = LogWriteJob {
            // A block stays queued until it is written, because this node may have the only copy.
            blocks: blocks.blocks_to_write.iter().cloned().collect(),
            end: blocks.open_block.number,
            should_sync: unsynced && (flush_all || sync_wanted),
        };
        (work.should_sync || !work.blocks.is_empty()).then_some(work)
    }

    /// Writes the job's blocks to the store, and marks the log as failed on an error. Blocks on disk I/O.
    pub(in crate::engine) fn run_write_job(&self, store: &dyn Store, job: &LogWriteJob) {
        match self.write_blocks(store, job) {
            Ok(()) => {}
            Err(_) if sojourn_model::injected_bug!(DiskErrorsIgnored) => {
                job.blocks.iter().for_each(|block| self.record_written_block(block, 0));
                self.report_progress(job.end, job.should_sync);
            }
            Err(error) => self.mark_failed(&format!("cannot write the replication log: {error}")),
        }
    }

    /// Jobs may overlap after a failure. That is safe, because each starts at the first unwritten block.
    fn write_blocks(&self, store: &dyn Store, job: &LogWriteJob) -> Result<(), StoreError> {
        // Write one block at a time, so that it stays in the CPU cache while it is hashed, encrypted and written.
        for block in &job.blocks {
            let mut batch = Batch::default();
            let bytes = block.encode();
            let size = bytes.len() as u64;
            batch.put(Tree::Log, LogBlockKey(block.number).encode(), bytes);
            store.apply(batch)?;
            self.record_written_block(block, size);
        }
        if job.should_sync {
            store.sync_log()?;
        }
        self.report_progress(job.end, job.should_sync);
        Ok(())
    }

    fn record_written_block(&self, block: &LogBlock, size: u64) {
        let mut blocks = self.state.lock();
        if blocks.blocks_to_write.front().is_none_or(|first| first.number != block.number) {
            return;
        }
        blocks.blocks_to_write.pop_front();
        blocks.unwritten_bytes = blocks.unwritten_bytes.saturating_sub(block.memory_bytes());
        blocks.stored_block_sizes.insert(block.number, size);
        blocks.disk_bytes += size;
        blocks.bytes_written_since_startup += size;
        // A block that is not yet on disk must stay cached, because readers have no other source for it.
        blocks.evict_blocks_below(block.number + 1, self.recent_blocks_bytes_max);
    }

    fn report_progress(&self, end: u64, is_synced: bool) {
        self.writer_progress.send_modify(|progress| {
            progress.first_unwritten_log_block = progress.first_unwritten_log_block.max(end);
            if is_synced {
                progress.first_unsynced_log_block = progress.first_unsynced_log_block.max(end);
            }
        });
    }

    /// Rewrites a stored log block so that it contains only the entries that match `should_keep`. Must not
    /// run concurrently with [`Self::truncate`].
    ///
    /// The block stays in the store even if it becomes empty, so that its number is not reused and its
    /// highest timestamp is preserved. The cached copy is dropped, because readers' offsets into it are no
    /// longer valid.
    pub(in crate::engine) fn retain_block_entries(
        &self,
        store: &dyn Store,
        number: u64,
        should_keep: impl Fn(&LogEntryView<'_>) -> bool,
    ) -> Result<(), StoreError> {
        let Some(original) = read_block(store, number)? else { return Ok(()) };
        let mut block = LogBlock::new(number, original.highest_timestamp);
        let is_kept = |entry: &LogEntryView<'_>| entry.is_local_record() || should_keep(entry);
        original.entries_and_local_records().filter(is_kept).for_each(|entry| block.push(entry));
        self.replace_block(store, number, block.encode())
    }

    fn replace_block(&self, store: &dyn Store, number: u64, bytes: Vec<u8>) -> Result<(), StoreError> {
        let mut blocks = self.state.lock();
        if let Some(recent) = blocks.recent_blocks.remove(&number) {
            blocks.recent_blocks_bytes = blocks.recent_blocks_bytes.saturating_sub(recent.memory_bytes());
        }
        if let Some(size) = blocks.stored_block_sizes.insert(number, bytes.len() as u64) {
            blocks.disk_bytes = blocks.disk_bytes.saturating_sub(size) + bytes.len() as u64;
        }
        drop(blocks);
        let mut batch = Batch::default();
        batch.put(Tree::Log, LogBlockKey(number).encode(), bytes);
        store.apply(batch)
    }

    /// Deletes the entries of the blocks below `expired_end`, and further blocks while the log exceeds `bytes_max`.
    /// Keeps `oldest_needed` and all later blocks. If it deleted any entries, returns the block before which none remain.
    pub(in crate::engine) fn truncate(
        &self,
        store: &dyn Store,
        oldest_needed: u64,
        expired_end: u64,
        bytes_max: u64,
    ) -> Result<Option<u64>, StoreError> {
        // A restart needs the number and the timestamp of the last durable block.
        let last_synced = self.first_unsynced_block().saturating_sub(1);
        let mut first_remaining = None;
        loop {
            let mut batch = Batch::default();
            let mut blocks = self.state.lock();
            while batch.changes.len() < BLOCK_DELETES_PER_BATCH_MAX
                && let Some((&number, &size)) = blocks.stored_block_sizes.first_key_value()
                && number < oldest_needed.min(last_synced)
                && (number < expired_end || blocks.disk_bytes > bytes_max)
            {
                blocks.stored_block_sizes.remove(&number);
                blocks.disk_bytes -= size;
                batch.remove(Tree::Log, LogBlockKey(number).encode());
                first_remaining = Some(number + 1);
            }
            drop(blocks);
            if batch.changes.is_empty() {
                break;
            }
            store.apply(batch)?;
        }
        if last_synced < expired_end && self.empty_block(store, last_synced)? {
            first_remaining = Some(expired_end);
        }
        self.state.lock().evict_blocks_below(expired_end, 0);
        Ok(first_remaining)
    }

    /// Replaces a stored block with an empty one, and returns whether it had entries. The block may be corrupt.
    fn empty_block(&self, store: &dyn Store, number: u64) -> Result<bool, StoreError> {
        let blocks = self.state.lock();
        let empty = LogBlock::new(number, blocks.open_block.highest_timestamp).encode();
        let has_entries =
            blocks.stored_block_sizes.get(&number).is_some_and(|size| *size > empty.len() as u64);
        drop(blocks);
        if has_entries {
            self.replace_block(store, number, empty)?;
        }
        Ok(has_entries)
    }
}

impl LogState {
    /// Evicts cached blocks below `end`, oldest first, until the cache has shrunk to `bytes_max`.
    fn evict_blocks_below(&mut self, end: u64, bytes_max: usize) {
        while self.recent_blocks_bytes > bytes_max
            && let Some(oldest) = self.recent_blocks.first_entry().filter(|oldest| *oldest.key() < end)
        {
            self.recent_blocks_bytes =
                self.recent_blocks_bytes.saturating_sub(oldest.remove().memory_bytes());
        }
    }
}
