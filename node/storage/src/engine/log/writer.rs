//! The log's disk operations: writing blocks, syncing them and deleting old ones.

use std::sync::Arc;

use super::{Block, Blocks, EntryView, Log, read_block};
use crate::store::keys::{BlockKey, StoreKey};
use crate::store::{Batch, Store, StoreError, Tree};

/// The maximum number of blocks to delete in one batch.
const DROPS_MAX: usize = 64;

/// The blocks for the log writer to write next, and whether to sync afterward.
pub(in crate::engine) struct Work {
    blocks: Vec<Arc<Block>>,
    sync: bool,
}

impl Log {
    /// Takes the writer's next job, or returns `None` if there is nothing to do. With `flush_all`, the job
    /// includes the open block and syncs everything.
    pub(in crate::engine) fn take_work(&self, all: bool) -> Option<Work> {
        let mut blocks = self.blocks.lock();
        if blocks.failed {
            return None;
        }
        let sync_wanted = std::mem::take(&mut blocks.sync_wanted);
        let write_wanted = std::mem::take(&mut blocks.write_wanted);
        // A waiting caller's entry may be in the open block, so close that block even if it is not full.
        if all || sync_wanted || write_wanted {
            self.close(&mut blocks);
        }
        let unsynced = {
            let progress = self.progress.borrow();
            progress.synced < progress.written || !blocks.closed.is_empty()
        };
        let work = Work { blocks: blocks.closed.drain(..).collect(), sync: unsynced && (all || sync_wanted) };
        (work.sync || !work.blocks.is_empty()).then_some(work)
    }

    /// Writes the job's blocks to the store, and marks the log as failed on an error. Blocks on disk I/O.
    pub(in crate::engine) fn write(&self, store: &dyn Store, work: &Work) {
        match write(store, work) {
            Ok(sizes) => self.wrote(work, &sizes),
            Err(_) if sojourn_model::injected_bug!(DiskErrorsIgnored) => {
                self.wrote(work, &vec![0; work.blocks.len()])
            }
            Err(error) => self.fail(&format!("cannot write the replication log: {error}")),
        }
    }

    fn wrote(&self, work: &Work, sizes: &[u64]) {
        let mut blocks = self.blocks.lock();
        for (block, size) in work.blocks.iter().zip(sizes) {
            blocks.pending_bytes = blocks.pending_bytes.saturating_sub(block.bytes());
            blocks.on_disk.insert(block.number, *size);
            blocks.disk_bytes += size;
            blocks.written_bytes += size;
        }
        let written = work.blocks.last().map(|block| block.number + 1);
        self.forget_old(&mut blocks, written.unwrap_or_default());
        drop(blocks);
        self.progress.send_modify(|progress| {
            progress.written = written.unwrap_or(progress.written);
            if work.sync {
                progress.synced = progress.written;
            }
        });
    }

    fn forget_old(&self, blocks: &mut Blocks, written: u64) {
        while blocks.recent_bytes > self.memory_bytes_max {
            let Some(oldest) = blocks.recent.first_entry() else { break };
            // A block that is not yet on disk must stay cached, because readers have no other source for it.
            if *oldest.key() >= written {
                break;
            }
            let block = oldest.remove();
            blocks.recent_bytes = blocks.recent_bytes.saturating_sub(block.bytes());
        }
    }

    /// Rewrites a stored block so that it contains only the entries that match `should_keep`. Must not run
    /// concurrently with [`Self::truncate`].
    ///
    /// The block is kept even if it becomes empty, so that its number is not reused and its highest timestamp
    /// is preserved. It is evicted from memory, because readers' offsets into it are no longer valid.
    pub(in crate::engine) fn thin_out(
        &self,
        store: &dyn Store,
        number: u64,
        stays: impl Fn(&EntryView<'_>) -> bool,
    ) -> Result<(), StoreError> {
        let Some(whole) = read_block(store, number)? else { return Ok(()) };
        let mut block = Block::new(number, whole.hlc);
        whole.entries().filter(stays).for_each(|entry| block.push(entry));
        let bytes = block.encode();
        let mut blocks = self.blocks.lock();
        if let Some(recent) = blocks.recent.remove(&number) {
            blocks.recent_bytes = blocks.recent_bytes.saturating_sub(recent.bytes());
        }
        if let Some(size) = blocks.on_disk.insert(number, bytes.len() as u64) {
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
        needed: u64,
    ) -> Result<Option<u64>, StoreError> {
        let mut oldest_left = None;
        loop {
            let mut batch = Batch::default();
            let mut blocks = self.blocks.lock();
            while blocks.disk_bytes > self.disk_bytes_max && batch.changes.len() < DROPS_MAX {
                let Some(oldest) = blocks.on_disk.first_entry().filter(|oldest| *oldest.key() < needed)
                else {
                    break;
                };
                let (number, size) = oldest.remove_entry();
                blocks.disk_bytes -= size;
                batch.remove(Tree::Log, BlockKey(number).encode());
            }
            let first = blocks.on_disk.first_key_value().map_or(blocks.open.number, |(number, _)| *number);
            drop(blocks);
            if batch.changes.is_empty() {
                return Ok(oldest_left);
            }
            store.apply(batch)?;
            oldest_left = Some(first);
        }
    }
}

fn write(store: &dyn Store, work: &Work) -> Result<Vec<u64>, StoreError> {
    let mut sizes = Vec::with_capacity(work.blocks.len());
    // Write one block at a time, so that it stays in the CPU cache while it is hashed, encrypted and written.
    for block in &work.blocks {
        let (mut batch, bytes) = (Batch::default(), block.encode());
        sizes.push(bytes.len() as u64);
        batch.put(Tree::Log, BlockKey(block.number).encode(), bytes);
        store.apply(batch)?;
    }
    if work.sync {
        store.sync_log()?;
    }
    Ok(sizes)
}
