//! Reads the log entries that a peer is missing.
//!
//! A block contains entries of many partitions and origins. All requested ranges are therefore read together
//! in block order, so that each block is read only once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use sojourn_model::session::{Origin, Partition};

use crate::engine::Engine;
use crate::engine::log::{ConsecutiveLogEntries, LogBlock, LogEntry, read_block};
use crate::engine::shared::EngineShared;

/// The maximum number of log blocks that one `Engine::read_log` call reads.
const BLOCKS_PER_LOG_READ_MAX: usize = 256;
const BLOCKS_PER_YIELD: usize = 2;

/// A range of log entries that one origin (node incarnation) wrote in one partition. It includes the sequence
/// numbers where `after_seq < seq <= last_seq`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRange {
    /// The partition that the entries belong to.
    pub partition: Partition,
    /// The node incarnation that wrote the entries.
    pub origin: Origin,
    /// The sequence number just before the range (exclusive).
    pub after_seq: u64,
    /// The last sequence number in the range (inclusive).
    pub last_seq_inclusive: u64,
}

/// One size-limited page of entries from the requested [`LogRange`]s.
#[derive(Debug, Default)]
pub struct LogPage {
    /// The entries, in ascending sequence order within each requested range. A sequence number is left out
    /// only if its entry was invalid or no replica had it.
    pub entries: Vec<LogEntry>,
    /// The last sequence number that was read in each requested range. A range from which nothing was read is
    /// omitted. The exception is a range of which this node has received no entries: it counts as read to its
    /// end.
    pub last_seq_read: BTreeMap<(Partition, Origin), u64>,
    /// The partitions for which some requested entries cannot be returned, because the log no longer has
    /// them.
    pub partitions_with_truncated_log: Vec<Partition>,
    /// Whether the page reached its size limit, so that more entries may remain.
    pub has_reached_size_limit: bool,
}

/// Collects the page of log entries that one [`Engine::read_log`] call returns.
struct LogPageBuilder<'a> {
    engine: &'a EngineShared,
    page: LogPage,
    page_bytes: usize,
    /// For each log block number, the requested entries to read next from that block.
    entries_to_read_by_block_number: BTreeMap<u64, UnreadLogEntriesByRange>,
}

/// The read position in each requested range of the log. The key is the partition and the node incarnation
/// that wrote the entries. The value is the entries to read next, and the sequence number at which the range
/// ends.
type UnreadLogEntriesByRange = BTreeMap<(Partition, Origin), (ConsecutiveLogEntries, u64)>;

impl Engine {
    /// Reads about `bytes_max` bytes of entries from `ranges`, oldest block first. Returns at least one entry
    /// if any is available.
    pub async fn read_log(&self, ranges: &[LogRange], bytes_max: usize) -> LogPage {
        let engine = &self.shared;
        let mut reader = LogPageBuilder {
            engine,
            page: LogPage::default(),
            page_bytes: 0,
            entries_to_read_by_block_number: BTreeMap::new(),
        };
        ranges.iter().for_each(|range| reader.queue_next_entries(*range));
        for count in 1..=BLOCKS_PER_LOG_READ_MAX {
            let Some((number, runs)) = reader.entries_to_read_by_block_number.pop_first() else { break };
            let block = engine.load_log_block(number).await;
            reader.copy_entries_from_block(block.as_deref(), runs, bytes_max);
            if count.is_multiple_of(BLOCKS_PER_YIELD) {
                tokio::task::yield_now().await;
            }
            if reader.page.has_reached_size_limit {
                break;
            }
        }
        reader.page.has_reached_size_limit |= !reader.entries_to_read_by_block_number.is_empty();
        reader.page.partitions_with_truncated_log.sort_unstable();
        reader.page.partitions_with_truncated_log.dedup();
        reader.page
    }
}

impl LogPageBuilder<'_> {
    /// Finds the log block that contains the next entries of a range, and queues those entries for reading.
    /// If they are no longer in the log, adds the partition to `partitions_with_truncated_log`.
    fn queue_next_entries(
        &mut self,
        LogRange { partition, origin, after_seq, last_seq_inclusive }: LogRange,
    ) {
        let Some(cell) = self.engine.partition_cell(partition) else {
            return self.page.partitions_with_truncated_log.push(partition);
        };
        let state = cell.state.lock();
        let last = state.received_dots.gap_free_version_vector().get(&origin).min(last_seq_inclusive);
        if last <= after_seq {
            self.page.last_seq_read.insert((partition, origin), last_seq_inclusive);
            return;
        }
        let first =
            state.received_dots.next_received_seq(origin, after_seq + 1).filter(|first| *first <= last);
        match first.and_then(|first| {
            state
                .log_entry_locations
                .next_consecutive_entries(&origin, first)
                .filter(|run| run.first_seq == first)
        }) {
            Some(run) => {
                let run = ConsecutiveLogEntries { last_seq: run.last_seq.min(last), ..run };
                self.entries_to_read_by_block_number
                    .entry(run.block_number)
                    .or_default()
                    .insert((partition, origin), (run, last_seq_inclusive));
            }
            None => self.page.partitions_with_truncated_log.push(partition),
        }
    }

    /// Copies log entries from `block` into the result, until the result would exceed `bytes_max`. `runs`
    /// lists the ranges of sequence numbers to copy. Requested entries that follow those ranges are queued to
    /// be read next.
    fn copy_entries_from_block(
        &mut self,
        block: Option<&LogBlock>,
        mut runs: UnreadLogEntriesByRange,
        bytes_max: usize,
    ) {
        for entry in block.into_iter().flat_map(LogBlock::entries) {
            let range_key = (entry.record_key.partition(self.engine.config.partition_count), entry.origin);
            let is_next = |(run, _): &&mut (ConsecutiveLogEntries, u64)| {
                run.first_seq == entry.seq && run.first_seq <= run.last_seq
            };
            let Some((run, _)) = runs.get_mut(&range_key).filter(is_next) else { continue };
            self.page_bytes += entry.memory_bytes();
            // Always accept the first entry, so that an entry larger than `bytes_max` cannot stall catch-up.
            if self.page_bytes > bytes_max && !self.page.entries.is_empty() {
                self.page.has_reached_size_limit = true;
                return;
            }
            run.first_seq += 1;
            self.page.last_seq_read.insert(range_key, entry.seq);
            self.page.entries.push(entry.to_entry());
        }
        for ((partition, origin), (run, last_seq_inclusive)) in runs {
            if run.first_seq <= run.last_seq {
                // The block was deleted or rewritten after the index was read.
                self.page.partitions_with_truncated_log.push(partition);
            } else if run.last_seq < last_seq_inclusive {
                self.queue_next_entries(LogRange {
                    partition,
                    origin,
                    after_seq: run.last_seq,
                    last_seq_inclusive,
                });
            }
        }
    }
}

impl EngineShared {
    /// Returns a log block from memory or from disk, or `None` if it was deleted or cannot be read.
    pub(in crate::engine) async fn load_log_block(self: &Arc<Self>, number: u64) -> Option<Arc<LogBlock>> {
        if let Some(block) = self.log.cached_block(number) {
            return Some(block);
        }
        match self.run_store_operation(move |shared| read_block(&*shared.store, number)).await {
            Ok(block) => block.map(|block| {
                self.event_counters
                    .log_read_bytes
                    .fetch_add(block.encoded_entries().len() as u64, Ordering::Relaxed);
                Arc::new(block)
            }),
            Err(error) => {
                sojourn_base::warn!(block = number, %error, "cannot read a log block");
                None
            }
        }
    }
}
