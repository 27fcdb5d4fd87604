//! The log's disk operations: writing blocks, syncing them and deleting old ones.

use std::sync::Arc;

use super::{Block, EntryView, Log, LogState, read_block};
use crate::store::keys::{BlockKey, StoreKey};
use crate::store::{Batch, Store, StoreError, Tree};

/// The maximum number of blocks to delete in one batch.
const DELETES_PER_BATCH_MAX: usize = 64;

/// The blocks for the log writer to write next, and whether to sync afterward.
pub(in crate::engine) struct WriteJob {
    blocks: Vec<Arc<Block>>,
    should_sync: bool,
}

impl Log {
    /// Takes the log writer's next job, or returns `None` if there is nothing to do. With `flush_all`, the
    /// job also includes the partly filled current block, and syncs everything.
    pub(in crate::engine) fn take_write_job(&self, flush_all: bool) -> Option<WriteJob> {
        let mut blocks = self.state.lock();
        if blocks.has_failed {
            return None;
        }
        let sync_wanted = std::mem::take(&mut blocks.sync_requested);
        let write_wanted = std::mem::take(&mut blocks.write_requested);
        // A waiting caller's entry may be in the open block, so close that block even if it is not full.
        if flush_all || sync_wanted || write_wanted {
            self.close_open_block(&mut blocks);
        }
        let unsynced = {
            let progress = self.progress.borrow();
            progress.synced_below < progress.written_below || !blocks.write_queue.is_empty()
        };
        let work = WriteJob {
            blocks: blocks.write_queue.drain(..).collect(),
            should_sync: unsynced && (flush_all || sync_wanted),
        };
        (work.should_sync || !work.blocks.is_empty()).then_some(work)
    }

    /// Writes the job's blocks to the store, and marks the log as failed on an error. Blocks on disk I/O.
    pub(in crate::engine) fn run_write_job(&self, store: &dyn Store, job: &WriteJob) {
        match write_blocks(store, job) {
            Ok(sizes) => self.complete_write_job(job, &sizes),
            Err(_) if sojourn_model::injected_bug!(DiskErrorsIgnored) => {
                self.complete_write_job(job, &vec![0; job.blocks.len()])
            }
            Err(error) => self.mark_failed(&format!("cannot write the replication log: {error}")),
        }
    }

    fn complete_write_job(&self, job: &WriteJob, sizes: &[u64]) {
        let mut blocks = self.state.lock();
        for (block, size) in job.blocks.iter().zip(sizes) {
            blocks.pending_bytes = blocks.pending_bytes.saturating_sub(block.memory_bytes());
            blocks.stored_block_sizes.insert(block.number, *size);
            blocks.disk_bytes += size;
            blocks.written_bytes += size;
        }
        let written = job.blocks.last().map(|block| block.number + 1);
        self.evict_written_blocks(&mut blocks, written.unwrap_or_default());
        drop(blocks);
        self.progress.send_modify(|progress| {
            progress.written_below = written.unwrap_or(progress.written_below);
            if job.should_sync {
                progress.synced_below = progress.written_below;
            }
        });
    }

    fn evict_written_blocks(&self, blocks: &mut LogState, written_below: u64) {
        while blocks.recent_bytes > self.memory_bytes_max {
            let Some(oldest) = blocks.recent_blocks.first_entry() else { break };
            // A block that is not yet on disk must stay cached, because readers have no other source for it.
            if *oldest.key() >= written_below {
                break;
            }
            let block = oldest.remove();
            blocks.recent_bytes = blocks.recent_bytes.saturating_sub(block.memory_bytes());
        }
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
        should_keep: impl Fn(&EntryView<'_>) -> bool,
    ) -> Result<(), StoreError> {
        let Some(original) = read_block(store, number)? else { return Ok(()) };
        let mut block = Block::new(number, original.highest_hlc);
        original.entries().filter(should_keep).for_each(|entry| block.push(entry));
        let bytes = block.encode();
        let mut blocks = self.state.lock();
        if let Some(recent) = blocks.recent_blocks.remove(&number) {
            blocks.recent_bytes = blocks.recent_bytes.saturating_sub(recent.memory_bytes());
        }
        if let Some(size) = blocks.stored_block_sizes.insert(number, bytes.len() as u64) {
            blocks.disk_bytes = blocks.disk_bytes.saturating_sub(size) + bytes.len() as u64;
        }
        drop(blocks);
        let mut batch = Batch::default();
        batch.put(Tree::Log, BlockKey(number).encode(), bytes);
        store.apply(batch)
    }

    /// Deletes the oldest blocks while the log exceeds its size limit, but keeps `oldest_needed` and all
    /// later blocks. Returns the number of the oldest remaining block, or `None` if nothing was deleted.
    pub(in crate::engine) fn truncate(
        &self,
        store: &dyn Store,
        oldest_needed: u64,
    ) -> Result<Option<u64>, StoreError> {
        let mut oldest_remaining = None;
        loop {
            let mut batch = Batch::default();
            let mut blocks = self.state.lock();
            while blocks.disk_bytes > self.disk_bytes_max && batch.changes.len() < DELETES_PER_BATCH_MAX {
                let Some(oldest) =
                    blocks.stored_block_sizes.first_entry().filter(|oldest| *oldest.key() < oldest_needed)
                else {
                    break;
                };
                let (number, size) = oldest.remove_entry();
                blocks.disk_bytes -= size;
                batch.remove(Tree::Log, BlockKey(number).encode());
            }
            let first = blocks
                .stored_block_sizes
                .first_key_value()
                .map_or(blocks.open_block.number, |(number, _)| *number);
            drop(blocks);
            if batch.changes.is_empty() {
                return Ok(oldest_remaining);
            }
            store.apply(batch)?;
            oldest_remaining = Some(first);
        }
    }
}

fn write_blocks(store: &dyn Store, job: &WriteJob) -> Result<Vec<u64>, StoreError> {
    let mut sizes = Vec::with_capacity(job.blocks.len());
    // Write one block at a time, so that it stays in the CPU cache while it is hashed, encrypted and written.
    for block in &job.blocks {
        let mut batch = Batch::default();
        let bytes = block.encode();
        sizes.push(bytes.len() as u64);
        batch.put(Tree::Log, BlockKey(block.number).encode(), bytes);
        store.apply(batch)?;
    }
    if job.should_sync {
        store.sync_log()?;
    }
    Ok(sizes)
}
