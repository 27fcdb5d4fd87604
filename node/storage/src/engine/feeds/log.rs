//! Lets readers tail the replication log, which contains the entries of all origins in arrival order.
//!
//! A reader uses a log position for the newest blocks, which are in memory, and a version vector for older
//! entries. The engine keeps no per-reader state. A reader whose position is no longer in memory continues
//! from its version vector.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use sojourn_model::session::{Origin, Partition, RetiredOrigins, VersionVector};

use crate::engine::Engine;
use crate::engine::log::{ConsecutiveLogEntries, LogEntry, LogEntryView, LogPosition};
use crate::engine::shared::EngineShared;

/// The next log entries of a partition that a reader has not seen, and the sequence numbers that the reader
/// must skip because their entries are unavailable.
#[derive(Debug, Default)]
pub struct UnreadEntries {
    /// The entries in arrival order. Entries from the same origin (node incarnation) have ascending sequence
    /// numbers.
    pub entries: Vec<LogEntry>,
    /// The gaps in the log that the reader can skip, because the writes were invalid or no replica had them.
    /// Each item names the node incarnation that made the writes, and the last sequence number to skip.
    pub vacant: Vec<(Origin, u64)>,
    /// The writes that this node has applied but has no log entries for. The reader must skip them. Each item
    /// is the ID of the writing node and the last sequence number to skip.
    pub lost: Vec<(Origin, u64)>,
    /// The node incarnations (past processes) that were pruned from the partition's version vector. `None` if
    /// the reader already knows about all of them, or has not finished reading their log entries.
    pub retired_origins: Option<RetiredOrigins>,
}

impl UnreadEntries {
    /// Returns whether the reader is up to date, with nothing to read or skip.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
            && self.vacant.is_empty()
            && self.lost.is_empty()
            && self.retired_origins.is_none()
    }
}

/// Where to find a change feed reader's unread entries in the replication log.
#[derive(Default)]
struct UnreadEntryLocations {
    /// Where to continue reading the log, for each node incarnation (origin) that accepted writes. Each value
    /// is a range of unread entries within one log block.
    next_unread_entries_by_origin: BTreeMap<Origin, ConsecutiveLogEntries>,
    /// The result to return to the log reader, with its `entries` still empty. The other fields, such as the
    /// sequence numbers to skip, are known without reading the log.
    partially_built_result: UnreadEntries,
}

impl Engine {
    /// Returns the position after the newest log entry.
    #[must_use]
    pub fn log_end(&self) -> LogPosition {
        self.shared.log.end_position()
    }

    /// Returns up to `items_max` log entries of any partition that follow `position`, and the position after
    /// them. Returns `None` if `position` is no longer in memory; use [`Self::log_entries_after_version_vector`] in that
    /// case.
    #[must_use]
    pub fn entries_after_position(
        &self,
        position: LogPosition,
        items_max: usize,
    ) -> Option<(Vec<Arc<LogEntry>>, LogPosition)> {
        self.shared.log.entries_after(position, items_max)
    }

    /// Waits until the log has an entry after `position`, or until a version vector changes without a log
    /// entry. `known_change_count` is the caller's last reading of
    /// [`Self::unlogged_version_vector_change_count`].
    pub async fn wait_for_log_change(&self, position: LogPosition, known_change_count: u64) {
        loop {
            let appended = self.shared.log.wait_for_append();
            tokio::pin!(appended);
            // Register before checking, so that an entry appended in between is not missed.
            appended.as_mut().enable();
            if self.shared.log.end_position() != position
                || self.unlogged_version_vector_change_count() != known_change_count
            {
                return;
            }
            appended.await;
        }
    }

    /// Returns how many times since startup a partition's version vector has changed without a new log entry.
    /// That happens, for example, when records are copied from a peer or an invalid entry is rejected.
    #[must_use]
    pub fn unlogged_version_vector_change_count(&self) -> u64 {
        self.shared.unlogged_version_vector_change_count.load(Ordering::Acquire)
    }

    /// Returns a partition's next log entries that the version vector `after` does not cover. Reads at most
    /// one log block.
    ///
    /// The entries of each origin (node incarnation) are returned in sequence order, even if they arrived out
    /// of order. Origins in `retired` are skipped, because the reader needs no more entries from them.
    pub async fn log_entries_after_version_vector(
        &self,
        partition: Partition,
        after: &VersionVector,
        retired: &RetiredOrigins,
    ) -> UnreadEntries {
        let shared = &self.shared;
        let UnreadEntryLocations { next_unread_entries_by_origin, mut partially_built_result } =
            shared.locate_unread_entries(partition, after, retired);
        let Some(oldest_block) = next_unread_entries_by_origin.values().map(|run| run.block_number).min()
        else {
            return partially_built_result;
        };
        let next_unread_entries_by_origin: BTreeMap<_, _> = next_unread_entries_by_origin
            .into_iter()
            .filter(|(_, run)| run.block_number == oldest_block)
            .collect();
        let partition_count = shared.config.partition_count;
        if let Some(block) = shared.load_log_block(oldest_block).await {
            let is_next = |entry: &LogEntryView<'_>| {
                let run = next_unread_entries_by_origin
                    .get(&entry.origin)
                    .filter(|_| entry.record_key.partition(partition_count) == partition);
                run.is_some_and(|run| (run.first_seq..=run.last_seq).contains(&entry.seq))
            };
            partially_built_result.entries =
                block.entries().filter(is_next).map(LogEntryView::to_entry).collect();
        }
        if partially_built_result.entries.is_empty() {
            // The block was deleted after the index was read, or the disk cannot read it.
            partially_built_result.lost.extend(
                next_unread_entries_by_origin.into_iter().map(|(origin, run)| (origin, run.last_seq)),
            );
        }
        partially_built_result
    }
}

impl EngineShared {
    /// Reports that a partition's version vector has changed although no log entry was appended. Increments
    /// the counter of such changes, and wakes the log's readers.
    pub(in crate::engine) fn notify_unlogged_vector_change(&self) {
        self.unlogged_version_vector_change_count.fetch_add(1, Ordering::AcqRel);
        self.log.wake_log_readers();
    }

    fn locate_unread_entries(
        &self,
        partition: Partition,
        after: &VersionVector,
        retired: &RetiredOrigins,
    ) -> UnreadEntryLocations {
        let mut next = UnreadEntryLocations::default();
        let Some(cell) = self.partition_cell(partition) else { return next };
        let state = cell.state.lock();
        let floors = state.received_dots.retired_origins();
        let mut merged = retired.clone();
        merged.merge(floors);
        if merged != *retired {
            // The reader does not know that these origins are retired. They are no longer in the version
            // vector, but the log may still have entries from them that the reader has not seen.
            for origin in state
                .log_entry_locations
                .origins()
                .filter(|origin| floors.contains(*origin) && !retired.contains(*origin))
            {
                let first = after.get(&origin).saturating_add(1);
                match state.log_entry_locations.next_consecutive_entries(&origin, first) {
                    Some(run) if run.first_seq == first => {
                        next.next_unread_entries_by_origin.insert(origin, run);
                    }
                    Some(run) => next.partially_built_result.lost.push((origin, run.first_seq - 1)),
                    None => {}
                }
            }
            // Report the retirement last, because the reader then stops asking for those origins' entries.
            if next.next_unread_entries_by_origin.is_empty() && next.partially_built_result.lost.is_empty() {
                next.partially_built_result.retired_origins = Some(floors.clone());
            }
        }
        for (origin, contiguous_seq) in &state.received_dots.gap_free_version_vector().dots {
            let (origin, contiguous_seq, seq) = (*origin, *contiguous_seq, after.get(origin));
            if contiguous_seq <= seq || origin == Origin::RETIRED || retired.contains(origin) {
                continue;
            }
            let Some(first) = state
                .received_dots
                .next_received_seq(origin, seq + 1)
                .filter(|first| *first <= contiguous_seq)
            else {
                next.partially_built_result.vacant.push((origin, contiguous_seq));
                continue;
            };
            match state.log_entry_locations.next_consecutive_entries(&origin, first) {
                Some(run) if run.first_seq == first => {
                    next.next_unread_entries_by_origin.insert(
                        origin,
                        ConsecutiveLogEntries { last_seq: run.last_seq.min(contiguous_seq), ..run },
                    );
                }
                Some(run) => {
                    next.partially_built_result.lost.push((origin, contiguous_seq.min(run.first_seq - 1)))
                }
                None => next.partially_built_result.lost.push((origin, contiguous_seq)),
            }
        }
        next
    }
}
