//! Reads the log entries of one origin, for a peer that lacks them.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::engine::Engine;
use crate::engine::error::Truncated;
use crate::engine::log::{Block, EntryView, LogEntry, Run, read_block};
use crate::engine::shared::Shared;
use crate::session::{Origin, Partition};

/// The most log blocks that are read for one answer.
const BLOCKS_MAX: usize = 64;

impl Engine {
    /// The entries of one origin after `seq`, ascending and without a gap, except for entries that
    /// were refused or skipped: about `bytes_max` of them, at least one. Empty if there is nothing
    /// after it.
    ///
    /// # Errors
    /// [`Truncated`] if the next entry is held but no longer in the log.
    pub async fn entries_after(
        &self,
        partition: Partition,
        origin: Origin,
        seq: u64,
        bytes_max: usize,
    ) -> Result<Vec<LogEntry>, Truncated> {
        let truncated = Truncated { partition };
        let shared = &self.shared;
        let cell = shared.cell(partition).ok_or(truncated)?;
        let runs = {
            let state = cell.state.lock();
            let held = state.vectors.contiguous().get(&origin);
            if held <= seq {
                return Ok(Vec::new());
            }
            let next = state.vectors.next_held(origin, seq + 1).filter(|next| *next <= held);
            let after = next.ok_or(truncated)? - 1;
            state.index.after(&origin, after, BLOCKS_MAX)
        };
        let mut entries = Vec::new();
        let mut bytes = 0;
        for run in runs {
            let Some(block) = shared.block(run.block).await else { break };
            let Some(found) = shared.pick(&block, partition, origin, run) else { break };
            for entry in found {
                bytes += entry.bytes();
                if bytes > bytes_max && !entries.is_empty() {
                    return Ok(entries);
                }
                entries.push(entry);
            }
        }
        if entries.is_empty() { Err(truncated) } else { Ok(entries) }
    }
}

impl Shared {
    /// A log block, from memory or from disk; none if it is gone or cannot be read.
    pub(in crate::engine) async fn block(self: &Arc<Self>, number: u64) -> Option<Arc<Block>> {
        if let Some(block) = self.log.in_memory(number) {
            return Some(block);
        }
        match self.on_disk(move |shared| read_block(&*shared.store, number)).await {
            Ok(block) => block.map(Arc::new),
            Err(error) => {
                tracing::warn!(block = number, %error, "a log block cannot be read");
                None
            }
        }
    }

    /// The entries of a run; none if the block lacks one of them.
    fn pick(&self, block: &Block, partition: Partition, origin: Origin, run: Run) -> Option<Vec<LogEntry>> {
        let count = self.config.partition_count;
        let wanted = |entry: &EntryView<'_>| {
            entry.origin == origin
                && (run.first..=run.last).contains(&entry.seq)
                && entry.key.partition(count) == partition
        };
        let found: BTreeMap<u64, EntryView<'_>> =
            block.entries().filter(wanted).map(|entry| (entry.seq, entry)).collect();
        let is_whole = found.len() as u64 == run.last - run.first + 1;
        is_whole.then(|| found.into_values().map(EntryView::to_entry).collect())
    }
}
