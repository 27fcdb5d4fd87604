//! Follows the log: every entry that enters the engine, from whatever node.
//!
//! The log has the order in which entries arrived. A reader follows its newest blocks in memory by
//! place, and reads older entries by version vector. The engine keeps no state for a reader: if a
//! reader is so slow that its place is no longer in memory, it continues by version vector.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use sojourn_model::session::{Origin, Partition, Retired, VersionVector};

use crate::engine::Engine;
use crate::engine::log::{EntryView, LogEntry, LogPlace, Run};
use crate::engine::shared::Shared;

/// The next part of what one partition's log holds beyond a version vector.
#[derive(Debug, Default)]
pub struct Beyond {
    /// Entries in the order in which they arrived; those of each origin ascend.
    pub entries: Vec<LogEntry>,
    /// For an origin: no entry exists here up to this number. All of them were refused or skipped.
    pub vacant: Vec<(Origin, u64)>,
    /// For an origin: entries up to this number are held, but no longer in the log.
    pub lost: Vec<(Origin, u64)>,
    /// The partition's retired origins, if the reader does not know them all and the log has no more of their entries.
    pub retired: Option<Retired>,
}

impl Beyond {
    /// True if there is nothing beyond the vector.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.vacant.is_empty() && self.lost.is_empty() && self.retired.is_none()
    }
}

/// What follows a version vector.
#[derive(Default)]
struct Next {
    /// For each origin the next entries that are in one log block.
    runs: BTreeMap<Origin, Run>,
    /// What is known without reading the log.
    beyond: Beyond,
}

impl Engine {
    /// The current end of the log.
    #[must_use]
    pub fn log_end(&self) -> LogPlace {
        self.shared.log.end()
    }

    /// Entries of all partitions after a place, at most `items_max`, and the place after them.
    /// `None`: the place is no longer in memory; read by [`Self::entries_beyond`].
    #[must_use]
    pub fn log_after(&self, place: LogPlace, items_max: usize) -> Option<(Vec<Arc<LogEntry>>, LogPlace)> {
        self.shared.log.after(place, items_max)
    }

    /// Waits until the log has an entry after `place`, or [`Self::jumps`] differs from `jumps`.
    pub async fn log_grown(&self, place: LogPlace, jumps: u64) {
        loop {
            let grown = self.shared.log.grown();
            tokio::pin!(grown);
            // Registered before the look, so that no growth in between is missed.
            grown.as_mut().enable();
            if self.shared.log.end() != place || self.jumps() != jumps {
                return;
            }
            grown.await;
        }
    }

    /// How often since the start a version vector has advanced without a log entry: by a transfer
    /// from a peer, or past entries that were refused or skipped.
    #[must_use]
    pub fn jumps(&self) -> u64 {
        self.shared.jumps.load(Ordering::Acquire)
    }

    /// What the log of a partition holds after a version vector: about one block of it. An entry
    /// that arrived before an earlier one of its origin is returned after that one. The reader is done
    /// with the origins in `retired`.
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
            // The block has been dropped meanwhile, or the disk cannot read it.
            beyond.lost.extend(runs.into_iter().map(|(origin, run)| (origin, run.last)));
        }
        beyond
    }
}

impl Shared {
    /// Tells followers of the log that a version vector has advanced without an entry.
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
            // The vector no longer names these origins, but the log may still have entries that the reader has not seen.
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
