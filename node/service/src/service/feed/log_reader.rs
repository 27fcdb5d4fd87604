//! Yields each write to a stream's partitions once, or the gap where it is missing.
//!
//! The reader normally follows the in-memory tail of the log. If a partition falls behind or receives entries out of
//! order, the reader catches up from that partition's version vector.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use sojourn_model::feed::{ChangeFeedReaderProgress, DeliveryDecision};
use sojourn_model::session::{Partition, VersionVector};
use sojourn_storage::engine::{LogEntry, LogPosition, UnreadEntries};
use sojourn_storage::internal::WantedWrites;

use super::gaps::{GapResolution, PeerLogs};
use crate::service::SessionRequestService;

const TAIL_ENTRIES_PER_READ_MAX: usize = 256;
const CATCH_UP_PAGE_BYTES: usize = 256 << 10;

pub(super) enum LogItem {
    Write(Arc<LogEntry>),
    /// The reader has skipped writes that no reachable replica has in its log.
    Gap,
}

enum Queued {
    FromTail(Arc<LogEntry>),
    FromCatchUp(LogEntry),
    Gap(Partition, WantedWrites),
}

pub(super) struct LogReader {
    service: Arc<SessionRequestService>,
    /// Advances only as items are taken, so that a cursor never passes an unreported write or gap.
    progress: BTreeMap<Partition, ChangeFeedReaderProgress>,
    /// The partitions that need entries from before the tail position.
    behind: BTreeSet<Partition>,
    /// The partitions with entries that arrived out of order. Each new entry may make those readable.
    with_early_entries: BTreeSet<Partition>,
    /// The partitions whose progress has changed since [`Self::take_advanced`].
    advanced: BTreeSet<Partition>,
    /// The gaps that the peers are filling.
    open_gaps: BTreeMap<Partition, WantedWrites>,
    peers: PeerLogs,
    tail: LogPosition,
    /// A version vector can advance without a log entry, for example through a transfer. This count shows that.
    unlogged_change_count: u64,
    queue: VecDeque<Queued>,
    complete_until_ms: u64,
    /// The value that `complete_until_ms` has once the queue is empty.
    queued_until_ms: u64,
}

impl LogReader {
    pub(super) fn new(service: Arc<SessionRequestService>) -> Self {
        let engine = &service.coordinator.engine;
        Self {
            progress: BTreeMap::new(),
            behind: BTreeSet::new(),
            with_early_entries: BTreeSet::new(),
            advanced: BTreeSet::new(),
            open_gaps: BTreeMap::new(),
            peers: PeerLogs::default(),
            // This precedes all reads of version vectors, so each write is covered by one or lies after this position.
            tail: engine.feeds().log_end(),
            unlogged_change_count: engine.feeds().unlogged_version_vector_change_count(),
            queue: VecDeque::new(),
            complete_until_ms: 0,
            queued_until_ms: 0,
            service,
        }
    }

    /// Continues a partition after `progress`, or from now.
    pub(super) fn seek(&mut self, partition: Partition, progress: Option<ChangeFeedReaderProgress>) {
        let progress = progress.unwrap_or_else(|| {
            let (vector, retired) = self.service.coordinator.engine.gap_free_version_vector(partition);
            ChangeFeedReaderProgress::starting_after(vector, retired)
        });
        self.progress.insert(partition, progress);
        self.behind.insert(partition);
        self.advanced.insert(partition);
    }

    pub(super) fn progress(&self) -> &BTreeMap<Partition, ChangeFeedReaderProgress> {
        &self.progress
    }

    pub(super) fn take_advanced(&mut self) -> BTreeSet<Partition> {
        std::mem::take(&mut self.advanced)
    }

    /// Returns the time up to which all writes that this node had were taken, or 0 if that is unknown.
    pub(super) fn complete_until_ms(&self) -> u64 {
        self.complete_until_ms
    }

    /// Takes the next item that [`Self::read`] has queued.
    pub(super) fn take(&mut self) -> Option<(Partition, LogItem)> {
        while let Some(queued) = self.queue.pop_front() {
            if let Some((partition, item)) = self.accept(queued) {
                self.advanced.insert(partition);
                return Some((partition, item));
            }
        }
        self.complete_until_ms = self.queued_until_ms;
        None
    }

    fn accept(&mut self, queued: Queued) -> Option<(Partition, LogItem)> {
        let engine = &self.service.coordinator.engine;
        match queued {
            Queued::FromTail(entry) => {
                let partition = engine.partition_for_key(&entry.key);
                let decision = self.progress.get_mut(&partition)?.decide_delivery(entry.dot());
                let is_next = decision == DeliveryDecision::Next;
                if decision == DeliveryDecision::Early
                    || is_next && self.with_early_entries.contains(&partition)
                {
                    self.behind.insert(partition);
                }
                is_next.then_some((partition, LogItem::Write(entry)))
            }
            Queued::FromCatchUp(entry) => {
                let partition = engine.partition_for_key(&entry.key);
                self.progress
                    .get_mut(&partition)?
                    .advance_to(entry.dot())
                    .then(|| (partition, LogItem::Write(Arc::new(entry))))
            }
            Queued::Gap(partition, gap) => {
                let progress = self.progress.get_mut(&partition)?;
                for (origin, last) in gap.until.dots {
                    progress.skip_seqs_deleted_from_log(origin, last);
                }
                progress.stop_tracking_origins(&gap.until_retired);
                Some((partition, LogItem::Gap))
            }
        }
    }

    /// Queues the next items. All earlier ones must have been taken. Returns whether they reach the end of the log.
    pub(super) async fn read(&mut self) -> bool {
        if !self.open_gaps.is_empty() {
            self.read_from_peers().await;
            return false;
        }
        let count = self.service.coordinator.engine.feeds().unlogged_version_vector_change_count();
        if std::mem::replace(&mut self.unlogged_change_count, count) != count {
            self.behind.extend(self.progress.keys());
        }
        if self.behind.is_empty() {
            return self.read_tail();
        }
        self.catch_up().await;
        false
    }

    /// Waits until [`Self::read`] may find more.
    pub(super) async fn wait_for_writes(&self) {
        if self.behind.is_empty() {
            self.service
                .coordinator
                .engine
                .feeds()
                .wait_for_log_change(self.tail, self.unlogged_change_count)
                .await;
        }
    }

    fn read_tail(&mut self) -> bool {
        let engine = &self.service.coordinator.engine;
        let now_ms = self.service.coordinator.env.clock.wall_ms();
        let Some((entries, next)) =
            engine.feeds().entries_after_position(self.tail, TAIL_ENTRIES_PER_READ_MAX)
        else {
            // The position is no longer in memory.
            self.tail = engine.feeds().log_end();
            self.behind.extend(self.progress.keys());
            return false;
        };
        let is_at_end = entries.len() < TAIL_ENTRIES_PER_READ_MAX;
        if is_at_end {
            self.queued_until_ms = now_ms;
        }
        self.tail = next;
        self.queue.extend(entries.into_iter().map(Queued::FromTail));
        is_at_end
    }

    async fn catch_up(&mut self) {
        let positions = self.behind.iter().filter_map(|partition| {
            self.progress.get(partition).map(|it| (*partition, it.delivered_vector(), it.retired_origins()))
        });
        let positions: Vec<_> = positions.collect();
        let page =
            self.service.coordinator.engine.feeds().read_unread_entries(positions, CATCH_UP_PAGE_BYTES).await;
        self.with_early_entries.retain(|partition| !self.behind.contains(partition));
        self.with_early_entries.extend(page.with_early_entries);
        for (partition, skips) in page.skips {
            self.skip_or_open_gap(partition, skips);
        }
        // The writes in a gap are usually older than this page, so they come first.
        if !self.open_gaps.is_empty() {
            return;
        }
        if self.behind.len() == self.progress.len() {
            self.queued_until_ms = self.queued_until_ms.max(page.read_until_ms);
        }
        if !page.has_more {
            self.behind.clear();
        }
        self.queue.extend(page.entries.into_iter().map(Queued::FromCatchUp));
    }

    fn skip_or_open_gap(&mut self, partition: Partition, skips: UnreadEntries) {
        let Some(progress) = self.progress.get_mut(&partition) else { return };
        self.advanced.insert(partition);
        for (origin, last) in skips.vacant {
            progress.skip_missing_log_entries(origin, last);
        }
        let mut gap = WantedWrites {
            until: VersionVector { dots: skips.lost.into_iter().collect() },
            until_retired: skips.retired_origins.unwrap_or_default(),
            ..WantedWrites::default()
        };
        if narrow_gap(&mut gap, progress) {
            self.open_gaps.insert(partition, gap);
        }
    }

    async fn read_from_peers(&mut self) {
        self.open_gaps
            .retain(|partition, gap| self.progress.get_mut(partition).is_some_and(|it| narrow_gap(gap, it)));
        match self.peers.resolve(&self.service, &self.open_gaps).await {
            GapResolution::Entries(entries) => {
                self.queue.extend(entries.into_iter().map(Queued::FromCatchUp))
            }
            GapResolution::TryAgain => {}
            GapResolution::Lost(gaps) => {
                self.open_gaps.clear();
                self.queue.extend(gaps.into_iter().map(|(partition, gap)| Queued::Gap(partition, gap)));
            }
        }
    }
}

/// Removes the delivered writes from `gap`, and returns whether any are left.
fn narrow_gap(gap: &mut WantedWrites, progress: &mut ChangeFeedReaderProgress) -> bool {
    if progress
        .retired_origins()
        .can_accept_retirement_proposal(progress.delivered_vector(), &gap.until_retired)
    {
        progress.stop_tracking_origins(&std::mem::take(&mut gap.until_retired));
    }
    (gap.after, gap.after_retired) =
        (progress.delivered_vector().clone(), progress.retired_origins().clone());
    gap.until.dots.retain(|origin, last| gap.after.get(origin) < *last);
    !gap.until.is_empty() || !gap.until_retired.is_empty()
}
