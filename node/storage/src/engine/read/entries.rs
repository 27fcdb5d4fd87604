//! Reads the log entries that a peer lacks.
//!
//! A block mixes the entries of many partitions and origins. So all ranges are read together in block order, and each
//! block is read once however many of them it serves.

use std::collections::BTreeMap;
use std::sync::Arc;

use sojourn_model::session::{Origin, Partition};

use crate::engine::Engine;
use crate::engine::log::{Block, LogEntry, Run, read_block};
use crate::engine::shared::Shared;

/// The most log blocks that are read for one page.
const BLOCKS_MAX: usize = 256;

/// The entries of one origin in one partition with `after < seq <= until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRange {
    /// The partition.
    pub partition: Partition,
    /// The writer.
    pub origin: Origin,
    /// The last sequence number that is not wanted.
    pub after: u64,
    /// The last sequence number that is wanted.
    pub until: u64,
}

/// A bounded part of some [`LogRange`]s.
#[derive(Debug, Default)]
pub struct LogPage {
    /// Ascending within each range, and without gaps except for entries that were rejected or skipped.
    pub entries: Vec<LogEntry>,
    /// For each range that has advanced, the sequence number up to which nothing is left to read.
    pub reached: BTreeMap<(Partition, Origin), u64>,
    /// Partitions with a range whose next entry is in the records but no longer in the log.
    pub truncated: Vec<Partition>,
    /// The page ended at its size limit.
    pub is_full: bool,
}

/// The state of one [`Engine::read_log`].
struct Reader<'a> {
    shared: &'a Shared,
    page: LogPage,
    bytes: usize,
    /// By block, the next run of each unfinished range, and the end of that range.
    next: BTreeMap<u64, Runs>,
}

type Runs = BTreeMap<(Partition, Origin), (Run, u64)>;

impl Engine {
    /// Reads about `bytes_max` of the ranges, oldest block first; at least one entry if there is any.
    pub async fn read_log(&self, ranges: &[LogRange], bytes_max: usize) -> LogPage {
        let shared = &self.shared;
        let mut reader = Reader { shared, page: LogPage::default(), bytes: 0, next: BTreeMap::new() };
        ranges.iter().for_each(|range| reader.plan(*range));
        for _ in 0..BLOCKS_MAX {
            let Some((number, runs)) = reader.next.pop_first() else { break };
            let block = shared.block(number).await;
            reader.take(block.as_deref(), runs, bytes_max);
            if reader.page.is_full {
                break;
            }
        }
        reader.page.is_full |= !reader.next.is_empty();
        reader.page.truncated.sort_unstable();
        reader.page.truncated.dedup();
        reader.page
    }
}

impl Reader<'_> {
    /// Finds the block in which a range continues.
    fn plan(&mut self, LogRange { partition, origin, after, until }: LogRange) {
        let Some(cell) = self.shared.cell(partition) else { return self.page.truncated.push(partition) };
        let state = cell.state.lock();
        let last = state.vectors.contiguous().get(&origin).min(until);
        if last <= after {
            self.page.reached.insert((partition, origin), until);
            return;
        }
        let first = state.vectors.next_held(origin, after + 1).filter(|first| *first <= last);
        match first.and_then(|first| state.index.from(&origin, first).filter(|run| run.first == first)) {
            Some(run) => {
                let run = Run { last: run.last.min(last), ..run };
                self.next.entry(run.block).or_default().insert((partition, origin), (run, until));
            }
            None => self.page.truncated.push(partition),
        }
    }

    /// Copies the runs out of their block, and plans what follows them.
    fn take(&mut self, block: Option<&Block>, mut runs: Runs, bytes_max: usize) {
        for entry in block.into_iter().flat_map(Block::entries) {
            let place = (entry.key.partition(self.shared.config.partition_count), entry.origin);
            let is_next = |(run, _): &&mut (Run, u64)| run.first == entry.seq && run.first <= run.last;
            let Some((run, _)) = runs.get_mut(&place).filter(is_next) else { continue };
            self.bytes += entry.bytes();
            if self.bytes > bytes_max && !self.page.entries.is_empty() {
                self.page.is_full = true;
                return;
            }
            run.first += 1;
            self.page.reached.insert(place, entry.seq);
            self.page.entries.push(entry.to_entry());
        }
        for ((partition, origin), (run, until)) in runs {
            if run.first <= run.last {
                // The block was dropped or rewritten after the index was read.
                self.page.truncated.push(partition);
            } else if run.last < until {
                self.plan(LogRange { partition, origin, after: run.last, until });
            }
        }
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
                sojourn_base::warn!(block = number, %error, "cannot read a log block");
                None
            }
        }
    }
}
