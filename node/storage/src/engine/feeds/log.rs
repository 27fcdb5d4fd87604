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
use crate::engine::log::{EntryRun, EntryView, LogEntry, LogPosition};
use crate::engine::shared::Shared;

/// The next log entries of a partition that a reader has not seen, and the sequence numbers that the reader
/// must skip because their entries are unavailable.
#[derive(Debug, Default)]
pub struct UnreadEntries {
    /// The entries in arrival order. Entries from the same origin (node incarnation) have ascending sequence
    /// numbers.
    pub entries: Vec<LogEntry>,
    /// For each origin (node incarnation), a sequence number that the reader can skip to. The entries up to
    /// it were never applied here, because they were invalid or no replica had them.
    pub vacant: Vec<(Origin, u64)>,
    /// For each origin (node incarnation), a sequence number that the reader must skip to. The writes up to
    /// it were applied here, but are not in the log.
    pub lost: Vec<(Origin, u64)>,
    /// The past node incarnations that the partition's version vector no longer lists. This is set only if
    /// the reader does not know all of them yet, and has read all of their entries in the log.
    pub retired: Option<RetiredOrigins>,
}

impl UnreadEntries {
    /// Returns whether the reader is up to date, with nothing to read or skip.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.vacant.is_empty() && self.lost.is_empty() && self.retired.is_none()
    }
}

/// The location in the log of the entries that a reader has not seen yet.
#[derive(Default)]
struct NextRuns {
    /// For each origin (node incarnation), the next consecutive unread entries that share one log block.
    runs: BTreeMap<Origin, EntryRun>,
    /// The ranges to skip and the newly retired origins, which are known without reading a log block. The
    /// list of entries is still empty.
    unread: UnreadEntries,
}

impl Engine {
    /// Returns the position after the newest log entry.
    #[must_use]
    pub fn log_end(&self) -> LogPosition {
        self.shared.log.end_position()
    }

    /// Returns up to `items_max` log entries of any partition that follow `position`, and the position after
    /// them. Returns `None` if `position` is no longer in memory; use [`Self::entries_after_vector`] in that
    /// case.
    #[must_use]
    pub fn entries_after_position(
        &self,
        place: LogPosition,
        items_max: usize,
    ) -> Option<(Vec<Arc<LogEntry>>, LogPosition)> {
        self.shared.log.entries_after(place, items_max)
    }

    /// Waits until the log has an entry after `position`, or until [`Self::out_of_band_vector_change_count`]
    /// differs from `known_change_count`.
    pub async fn wait_for_log_change(&self, place: LogPosition, jumps: u64) {
        loop {
            let grown = self.shared.log.wait_for_append();
            tokio::pin!(grown);
            // Register before checking, so that an entry appended in between is not missed.
            grown.as_mut().enable();
            if self.shared.log.end_position() != place || self.unlogged_advance_count() != jumps {
                return;
            }
            grown.await;
        }
    }

    /// Returns how many times since startup a partition's version vector has changed without a new log entry.
    /// That happens, for example, when records are copied from a peer or an invalid entry is rejected.
    #[must_use]
    pub fn unlogged_advance_count(&self) -> u64 {
        self.shared.unlogged_advance_count.load(Ordering::Acquire)
    }

    /// Returns a partition's next log entries that the version vector `after` does not cover. Reads at most
    /// one log block.
    ///
    /// The entries of each origin (node incarnation) are returned in sequence order, even if they arrived out
    /// of order. Origins in `retired` are skipped, because the reader needs no more entries from them.
    pub async fn entries_after_vector(
        &self,
        partition: Partition,
        after: &VersionVector,
        retired: &RetiredOrigins,
    ) -> UnreadEntries {
        let shared = &self.shared;
        let NextRuns { runs, mut unread } = shared.find_next_runs(partition, after, retired);
        let Some(oldest_block) = runs.values().map(|run| run.block).min() else { return unread };
        let runs: BTreeMap<_, _> = runs.into_iter().filter(|(_, run)| run.block == oldest_block).collect();
        let partition_count = shared.config.partition_count;
        if let Some(block) = shared.load_log_block(oldest_block).await {
            let is_next = |entry: &EntryView<'_>| {
                let run =
                    runs.get(&entry.origin).filter(|_| entry.key.partition(partition_count) == partition);
                run.is_some_and(|run| (run.first_seq..=run.last_seq).contains(&entry.seq))
            };
            unread.entries = block.entries().filter(is_next).map(EntryView::to_entry).collect();
        }
        if unread.entries.is_empty() {
            // The block was deleted after the index was read, or the disk cannot read it.
            unread.lost.extend(runs.into_iter().map(|(origin, run)| (origin, run.last_seq)));
        }
        unread
    }
}

impl Shared {
    /// Counts a version vector change that has no log entry, and wakes the log's readers.
    pub(in crate::engine) fn notify_unlogged_advance(&self) {
        self.unlogged_advance_count.fetch_add(1, Ordering::AcqRel);
        self.log.notify_followers();
    }

    fn find_next_runs(
        &self,
        partition: Partition,
        after: &VersionVector,
        retired: &RetiredOrigins,
    ) -> NextRuns {
        let mut next = NextRuns::default();
        let Some(cell) = self.partition_cell(partition) else { return next };
        let state = cell.state.lock();
        let floors = state.vectors.retired();
        let mut merged = retired.clone();
        merged.merge(floors);
        if merged != *retired {
            // The reader does not know that these origins are retired. They are no longer in the version
            // vector, but the log may still have entries from them that the reader has not seen.
            for origin in state
                .log_index
                .origins()
                .filter(|origin| floors.contains(*origin) && !retired.contains(*origin))
            {
                let first = after.get(&origin).saturating_add(1);
                match state.log_index.first_run_from(&origin, first) {
                    Some(run) if run.first_seq == first => drop(next.runs.insert(origin, run)),
                    Some(run) => next.unread.lost.push((origin, run.first_seq - 1)),
                    None => {}
                }
            }
            // Report the retirement last, because the reader then stops asking for those origins' entries.
            if next.runs.is_empty() && next.unread.lost.is_empty() {
                next.unread.retired = Some(floors.clone());
            }
        }
        for (origin, contiguous_seq) in &state.vectors.contiguous().dots {
            let (origin, contiguous_seq, seq) = (*origin, *contiguous_seq, after.get(origin));
            if contiguous_seq <= seq || origin == Origin::RETIRED || retired.contains(origin) {
                continue;
            }
            let Some(first) =
                state.vectors.next_received_seq(origin, seq + 1).filter(|first| *first <= contiguous_seq)
            else {
                next.unread.vacant.push((origin, contiguous_seq));
                continue;
            };
            match state.log_index.first_run_from(&origin, first) {
                Some(run) if run.first_seq == first => {
                    next.runs.insert(origin, EntryRun { last_seq: run.last_seq.min(contiguous_seq), ..run });
                }
                Some(run) => next.unread.lost.push((origin, contiguous_seq.min(run.first_seq - 1))),
                None => next.unread.lost.push((origin, contiguous_seq)),
            }
        }
        next
    }
}

#[deprecated(note = "renamed to `UnreadEntries`")]
#[doc(hidden)]
pub type Beyond = UnreadEntries;

impl Engine {
    #[deprecated(note = "renamed to `entries_after_position`")]
    #[doc(hidden)]
    pub fn log_after(
        &self,
        place: LogPosition,
        items_max: usize,
    ) -> Option<(Vec<Arc<LogEntry>>, LogPosition)> {
        self.entries_after_position(place, items_max)
    }

    #[deprecated(note = "renamed to `wait_for_log_change`")]
    #[doc(hidden)]
    pub async fn log_grown(&self, place: LogPosition, jumps: u64) {
        self.wait_for_log_change(place, jumps).await
    }

    #[deprecated(note = "renamed to `unlogged_advance_count`")]
    #[doc(hidden)]
    pub fn jumps(&self) -> u64 {
        self.unlogged_advance_count()
    }

    #[deprecated(note = "renamed to `entries_after_vector`")]
    #[doc(hidden)]
    pub async fn entries_beyond(
        &self,
        partition: Partition,
        after: &VersionVector,
        retired: &RetiredOrigins,
    ) -> UnreadEntries {
        self.entries_after_vector(partition, after, retired).await
    }
}
