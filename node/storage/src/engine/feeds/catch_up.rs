//! Reads older log entries for a change feed. A block has entries of many partitions, so all of them are read
//! together, in block order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sojourn_model::session::{Origin, Partition, RetiredOrigins, VersionVector};

use super::Feeds;
use super::UnreadEntries;
use crate::engine::log::{ConsecutiveLogEntries, LogEntry};
use crate::engine::partition::PartitionState;
use crate::engine::shared::EngineShared;

/// Bounds the time for one page if the blocks have few entries of interest.
const BLOCKS_PER_PAGE_MAX: usize = 256;

/// The next entries of several partitions.
#[derive(Debug, Default)]
pub struct CatchUpPage {
    /// In arrival order, except that each origin's entries in a partition are in sequence order.
    pub entries: Vec<LogEntry>,
    /// What the reader cannot get from this log. These values have no entries.
    pub skips: BTreeMap<Partition, UnreadEntries>,
    /// The partitions with entries that have overtaken others, and cannot be read yet.
    pub with_early_entries: BTreeSet<Partition>,
    /// Whether the log continues after this page.
    pub has_more: bool,
    /// Approximately when the newest of the entries arrived, in milliseconds since the Unix epoch.
    pub read_until_ms: u64,
}

/// The writes to one partition that a reader at another replica needs.
#[derive(Clone, Debug, Default)]
pub struct WantedWrites {
    /// The writes that the reader has.
    pub after: VersionVector,
    /// The origins that `after` omits.
    pub after_retired: RetiredOrigins,
    /// The last wanted write of each origin.
    pub until: VersionVector,
    /// All writes of these origins are wanted.
    pub until_retired: RetiredOrigins,
}

/// An origin's next entries, and the sequence number at which reading stops.
type PlannedRun = (ConsecutiveLogEntries, u64);

/// The entries to read next, by block number.
#[derive(Default)]
struct ReadPlan(BTreeMap<u64, BTreeMap<(Partition, Origin), PlannedRun>>);

impl Feeds {
    /// Reads the entries after a position in each partition. Stops after the block that exceeds `bytes_max`.
    pub async fn read_unread_entries<'p>(
        &self,
        positions: impl IntoIterator<Item = (Partition, &'p VersionVector, &'p RetiredOrigins)>,
        bytes_max: usize,
    ) -> CatchUpPage {
        let (mut plan, mut page) = (ReadPlan::default(), CatchUpPage::default());
        for (partition, after, retired) in positions {
            let Some(cell) = self.shared.partition_cell(partition) else { continue };
            let state = cell.state.lock();
            let mut skips = plan.add_newly_retired_origins(&state, partition, after, retired);
            plan.add_current_origins(&state, partition, after, retired, &mut skips);
            if !skips.is_empty() {
                page.skips.insert(partition, skips);
            }
            if state.received_dots.first_gap_per_origin().next().is_some() {
                page.with_early_entries.insert(partition);
            }
        }
        plan.read(&self.shared, bytes_max, page).await
    }

    /// Like [`Self::read_unread_entries`], for a reader at another replica. The skips list only the origins
    /// whose entries start later than wanted.
    pub async fn read_wanted_entries(
        &self,
        wanted: &BTreeMap<Partition, WantedWrites>,
        bytes_max: usize,
    ) -> CatchUpPage {
        let (mut plan, mut page) = (ReadPlan::default(), CatchUpPage::default());
        for (&partition, wanted) in wanted {
            let Some(cell) = self.shared.partition_cell(partition) else { continue };
            let state = cell.state.lock();
            for origin in state.log_entry_locations.origins().filter(|it| !wanted.after_retired.contains(*it))
            {
                let last =
                    if wanted.until_retired.contains(origin) { u64::MAX } else { wanted.until.get(&origin) };
                let after = wanted.after.get(&origin);
                if after < last
                    && let Err(Some(lost_until)) = plan.add(&state, (partition, origin), after + 1, last)
                {
                    page.skips.entry(partition).or_default().lost.push((origin, lost_until));
                }
            }
        }
        plan.read(&self.shared, bytes_max, page).await
    }

    /// Returns whether the partition's version vector counts writes that this node never applied.
    #[must_use]
    pub fn has_skipped_entries(&self, partition: Partition) -> bool {
        let cell = self.shared.partition_cell(partition);
        cell.is_some_and(|cell| cell.state.lock().received_dots.has_rejected_or_skipped_entries())
    }
}

impl ReadPlan {
    /// Plans to read from `first` to `last`. If the log lacks `first`, returns the sequence number before the next
    /// entry that it has.
    fn add(
        &mut self,
        state: &PartitionState,
        source: (Partition, Origin),
        first: u64,
        last: u64,
    ) -> Result<(), Option<u64>> {
        let run = state.log_entry_locations.next_consecutive_entries(&source.1, first).ok_or(None)?;
        if run.first_seq != first {
            return Err(Some(last.min(run.first_seq - 1)));
        }
        let run = ConsecutiveLogEntries { last_seq: run.last_seq.min(last), ..run };
        self.0.entry(run.block_number).or_default().insert(source, (run, last));
        Ok(())
    }

    /// Retired origins are no longer in the version vector, but the log may still have entries from them.
    fn add_newly_retired_origins(
        &mut self,
        state: &PartitionState,
        partition: Partition,
        after: &VersionVector,
        retired: &RetiredOrigins,
    ) -> UnreadEntries {
        let mut skips = UnreadEntries::default();
        let floors = state.received_dots.retired_origins();
        let mut merged = retired.clone();
        merged.merge(floors);
        if merged == *retired {
            return skips;
        }
        let mut has_unread = false;
        for origin in
            state.log_entry_locations.origins().filter(|it| floors.contains(*it) && !retired.contains(*it))
        {
            match self.add(state, (partition, origin), after.get(&origin).saturating_add(1), u64::MAX) {
                Ok(()) => has_unread = true,
                Err(lost_until) => skips.lost.extend(lost_until.map(|last| (origin, last))),
            }
        }
        // Report the retirement last, because the reader then stops asking for those origins' entries.
        skips.retired_origins = (!has_unread && skips.lost.is_empty()).then(|| floors.clone());
        skips
    }

    fn add_current_origins(
        &mut self,
        state: &PartitionState,
        partition: Partition,
        after: &VersionVector,
        retired: &RetiredOrigins,
        skips: &mut UnreadEntries,
    ) {
        for (&origin, &last) in &state.received_dots.gap_free_version_vector().dots {
            let seq = after.get(&origin);
            if last <= seq || origin == Origin::RETIRED || retired.contains(origin) {
                continue;
            }
            let Some(first) = state.received_dots.next_received_seq(origin, seq + 1).filter(|it| *it <= last)
            else {
                skips.vacant.push((origin, last));
                continue;
            };
            if let Err(lost_until) = self.add(state, (partition, origin), first, last) {
                skips.lost.push((origin, lost_until.unwrap_or(last)));
            }
        }
    }

    async fn read(
        mut self,
        engine: &Arc<EngineShared>,
        bytes_max: usize,
        mut page: CatchUpPage,
    ) -> CatchUpPage {
        let mut bytes = 0;
        for _ in 0..BLOCKS_PER_PAGE_MAX {
            let Some((number, mut runs)) = self.0.pop_first() else { break };
            if let Some(block) = engine.load_log_block(number).await {
                page.read_until_ms = page.read_until_ms.max(block.highest_timestamp >> 16);
                for entry in block.entries() {
                    let source = (entry.record_key.partition(engine.config.partition_count), entry.origin);
                    if let Some((run, _)) = runs.get_mut(&source)
                        && entry.seq == run.first_seq
                        && entry.seq <= run.last_seq
                    {
                        run.first_seq += 1;
                        bytes += entry.memory_bytes();
                        page.entries.push(entry.to_entry());
                    }
                }
            }
            for ((partition, origin), (run, last)) in runs {
                if run.first_seq <= run.last_seq {
                    // The block was deleted after the index was read, or the disk cannot read it. A skip must not
                    // pass the entries of the same page, so the next page reports it in that case.
                    page.has_more = true;
                    if page.entries.is_empty() {
                        page.skips.entry(partition).or_default().lost.push((origin, run.last_seq));
                    }
                } else if run.last_seq < last
                    && let Some(cell) = engine.partition_cell(partition)
                {
                    page.has_more |=
                        self.add(&cell.state.lock(), (partition, origin), run.first_seq, last).is_err();
                }
            }
            if bytes >= bytes_max {
                break;
            }
        }
        page.has_more |= !self.0.is_empty() || !page.skips.is_empty();
        page
    }
}
