//! Reads the log entries that a peer is missing.
//!
//! A block contains entries of many partitions and origins. All requested ranges are therefore read together
//! in block order, so that each block is read only once.

use std::collections::BTreeMap;
use std::sync::Arc;

use sojourn_model::session::{Origin, Partition};

use crate::engine::Engine;
use crate::engine::log::{Block, LogEntry, Run, read_block};
use crate::engine::shared::Shared;

/// The maximum number of log blocks that are read for one page.
const BLOCKS_MAX: usize = 256;

/// A range of one origin's entries in one partition, where `after < seq <= until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRange {
    /// The partition that the entries belong to.
    pub partition: Partition,
    /// The origin that wrote the entries.
    pub origin: Origin,
    /// The sequence number just before the range (exclusive).
    pub after: u64,
    /// The last sequence number in the range (inclusive).
    pub until: u64,
}

/// One size-limited page of entries from the requested [`LogRange`]s.
#[derive(Debug, Default)]
pub struct LogPage {
    /// The entries, in ascending order within each range. Only rejected or skipped entries leave gaps.
    pub entries: Vec<LogEntry>,
    /// For each range that made progress, the sequence number up to which it has been read.
    pub reached: BTreeMap<(Partition, Origin), u64>,
    /// The partitions in which a requested entry was applied to the records, but is no longer in the log.
    pub truncated: Vec<Partition>,
    /// Whether the page reached its size limit, so that more entries may remain.
    pub is_full: bool,
}

/// The state of one [`Engine::read_log`] call.
struct Reader<'a> {
    shared: &'a Shared,
    page: LogPage,
    bytes: usize,
    /// The next run of each unfinished range, grouped by the block that contains it.
    next: BTreeMap<u64, Runs>,
}

/// For each partition and origin, the next run of entries and the last sequence number that was requested.
type Runs = BTreeMap<(Partition, Origin), (Run, u64)>;

impl Engine {
    /// Reads about `bytes_max` bytes of entries from `ranges`, oldest block first. Returns at least one entry
    /// if any is available.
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
    /// Looks up the next run of a range in the log index, and queues it under its block. Reports the
    /// partition as truncated if the log no longer has that run.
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

    /// Copies the entries of `runs` from `block` into the page, and queues the next run of each unfinished
    /// range.
    fn take(&mut self, block: Option<&Block>, mut runs: Runs, bytes_max: usize) {
        for entry in block.into_iter().flat_map(Block::entries) {
            let place = (entry.key.partition(self.shared.config.partition_count), entry.origin);
            let is_next = |(run, _): &&mut (Run, u64)| run.first == entry.seq && run.first <= run.last;
            let Some((run, _)) = runs.get_mut(&place).filter(is_next) else { continue };
            self.bytes += entry.bytes();
            // Always accept the first entry, so that an entry larger than `bytes_max` cannot stall catch-up.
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
                // The block was deleted or rewritten after the index was read.
                self.page.truncated.push(partition);
            } else if run.last < until {
                self.plan(LogRange { partition, origin, after: run.last, until });
            }
        }
    }
}

impl Shared {
    /// Returns a log block from memory or from disk, or `None` if it was deleted or cannot be read.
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
