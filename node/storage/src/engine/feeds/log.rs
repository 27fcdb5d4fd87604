//! Lets readers tail the replication log, which contains the entries of all origins in arrival order.
//!
//! A reader uses a log position for the newest blocks, which are in memory, and a version vector for older
//! entries. The engine keeps no per-reader state. A reader whose position is no longer in memory continues
//! from its version vector.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use sojourn_model::session::{Origin, Partition, Retired, VersionVector};

use crate::engine::Engine;
use crate::engine::log::{EntryView, LogEntry, LogPlace, Run};
use crate::engine::shared::Shared;

/// The next batch of a partition's log entries after a reader's version vector, and the ranges that the
/// reader must skip.
#[derive(Debug, Default)]
pub struct Beyond {
    /// The entries in arrival order. Within each origin, their sequence numbers ascend.
    pub entries: Vec<LogEntry>,
    /// For each origin, the sequence number up to which the reader can skip, because those entries were all
    /// rejected or skipped here.
    pub vacant: Vec<(Origin, u64)>,
    /// For each origin, the sequence number up to which writes were applied here but are no longer in the
    /// log.
    pub lost: Vec<(Origin, u64)>,
    /// The partition's retired origins. This is set only if some are new to the reader, and the log has no
    /// more of their entries.
    pub retired: Option<Retired>,
}

impl Beyond {
    /// Returns whether the reader is up to date, with nothing to read or skip.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.vacant.is_empty() && self.lost.is_empty() && self.retired.is_none()
    }
}

/// The entries that come next after a reader's version vector, as located in the log index.
#[derive(Default)]
struct Next {
    /// For each origin, the next run of consecutive entries within one log block.
    runs: BTreeMap<Origin, Run>,
    /// The part of the result that is known without reading a log block.
    beyond: Beyond,
}

impl Engine {
    /// Returns the position after the newest log entry.
    #[must_use]
    pub fn log_end(&self) -> LogPlace {
        self.shared.log.end()
    }

    /// Returns up to `items_max` entries of any partition that follow `place`, and the position after them.
    /// Returns `None` if `place` is no longer in memory; use [`Self::entries_after_vector`] in that case.
    #[must_use]
    pub fn log_after(&self, place: LogPlace, items_max: usize) -> Option<(Vec<Arc<LogEntry>>, LogPlace)> {
        self.shared.log.after(place, items_max)
    }

    /// Waits until the log has an entry after `place`, or until [`Self::unlogged_advance_count`] differs from
    /// `jumps`.
    pub async fn log_grown(&self, place: LogPlace, jumps: u64) {
        loop {
            let grown = self.shared.log.grown();
            tokio::pin!(grown);
            // Register before checking, so that an entry appended in between is not missed.
            grown.as_mut().enable();
            if self.shared.log.end() != place || self.jumps() != jumps {
                return;
            }
            grown.await;
        }
    }

    /// Returns how many times a version vector has changed without a log entry since startup. Causes include
    /// transfers from peers, and rejected or skipped entries.
    #[must_use]
    pub fn jumps(&self) -> u64 {
        self.shared.jumps.load(Ordering::Acquire)
    }

    /// Returns a partition's log entries that follow the version vector `after`, reading at most one block.
    ///
    /// Each origin's entries are returned in sequence order, even if they arrived out of order. Origins in
    /// `retired` are skipped, because the reader has finished with them.
    pub async fn entries_beyond(
        &self,
        partition: Partition,
        after: &VersionVector,
        retired: &Retired,
    ) -> Beyond {
        let shared = &self.shared;
        let Next { runs, mut beyond } = shared.next_runs(partition, after, retired);
        let Some(number) = runs.values().map(|run| run.block).min() else { return beyond };
        let runs: BTreeMap<_, _> = runs.into_iter().filter(|(_, run)| run.block == number).collect();
        let count = shared.config.partition_count;
        if let Some(block) = shared.block(number).await {
            let is_next = |entry: &EntryView<'_>| {
                let run = runs.get(&entry.origin).filter(|_| entry.key.partition(count) == partition);
                run.is_some_and(|run| (run.first..=run.last).contains(&entry.seq))
            };
            beyond.entries = block.entries().filter(is_next).map(EntryView::to_entry).collect();
        }
        if beyond.entries.is_empty() {
            // The block was deleted after the index was read, or the disk cannot read it.
            beyond.lost.extend(runs.into_iter().map(|(origin, run)| (origin, run.last)));
        }
        beyond
    }
}

impl Shared {
    /// Counts a version vector change that has no log entry, and wakes the log's readers.
    pub(in crate::engine) fn jumped(&self) {
        self.jumps.fetch_add(1, Ordering::AcqRel);
        self.log.tell_followers();
    }

    fn next_runs(&self, partition: Partition, after: &VersionVector, retired: &Retired) -> Next {
        let mut next = Next::default();
        let Some(cell) = self.cell(partition) else { return next };
        let state = cell.state.lock();
        let floors = state.vectors.retired();
        let mut merged = retired.clone();
        merged.merge(floors);
        if merged != *retired {
            // The reader does not know that these origins are retired. They are no longer in the version
            // vector, but the log may still have entries from them that the reader has not seen.
            for origin in
                state.index.origins().filter(|origin| floors.contains(*origin) && !retired.contains(*origin))
            {
                let first = after.get(&origin).saturating_add(1);
                match state.index.from(&origin, first) {
                    Some(run) if run.first == first => drop(next.runs.insert(origin, run)),
                    Some(run) => next.beyond.lost.push((origin, run.first - 1)),
                    None => {}
                }
            }
            // Report the retirement last, because the reader then stops asking for those origins' entries.
            if next.runs.is_empty() && next.beyond.lost.is_empty() {
                next.beyond.retired = Some(floors.clone());
            }
        }
        for (origin, held) in &state.vectors.contiguous().dots {
            let (origin, held, seq) = (*origin, *held, after.get(origin));
            if held <= seq || origin == Origin::RETIRED || retired.contains(origin) {
                continue;
            }
            let Some(first) = state.vectors.next_held(origin, seq + 1).filter(|first| *first <= held) else {
                next.beyond.vacant.push((origin, held));
                continue;
            };
            match state.index.from(&origin, first) {
                Some(run) if run.first == first => {
                    next.runs.insert(origin, Run { last: run.last.min(held), ..run });
                }
                Some(run) => next.beyond.lost.push((origin, held.min(run.first - 1))),
                None => next.beyond.lost.push((origin, held)),
            }
        }
        next
    }
}
