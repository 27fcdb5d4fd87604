//! Finds gaps in the received log entries, and skips the gaps that no node can fill.

use sojourn_model::session::{Origin, Partition};

use crate::engine::Engine;

/// A range of log entries that a partition is missing, although it has received a later entry from the same
/// origin (node incarnation).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogGap {
    /// The partition that is missing the entries.
    pub partition: Partition,
    /// The node incarnation that wrote the missing entries.
    pub origin: Origin,
    /// The first missing sequence number.
    pub first: u64,
    /// The last missing sequence number (inclusive).
    pub last: u64,
}

impl Engine {
    /// Returns the first range of missing log entries for each partition and origin (node incarnation).
    #[must_use]
    pub fn log_gaps(&self) -> Vec<LogGap> {
        let mut gaps = Vec::new();
        for (partition, cell) in (0..).map(Partition).zip(&self.shared.partition_states) {
            let state = cell.state.lock();
            let first_gaps = state.received_dots.first_gap_per_origin();
            gaps.extend(first_gaps.map(|(origin, first, last)| LogGap { partition, origin, first, last }));
        }
        gaps
    }

    /// Returns whether this node has any log entry in `gap`, a range of entries that a peer is missing.
    ///
    /// Also returns `true` if the entries' writer was pruned from this node's version vector, which happens
    /// only once every replica has all of its writes.
    #[must_use]
    pub fn has_any_log_entry_in_range(&self, gap: LogGap) -> bool {
        self.shared.partition_cell(gap.partition).is_some_and(|cell| {
            let vectors = &cell.state.lock().received_dots;
            let next = vectors.next_received_seq(gap.origin, gap.first);
            next.is_some_and(|seq| seq <= gap.last) || vectors.retired_origins().contains(gap.origin)
        })
    }

    /// Returns whether the partition has skipped any log entries, because they were invalid or no replica had
    /// them. The version vector covers such entries although they were never applied.
    #[must_use]
    pub fn has_rejected_or_skipped_entries(&self, partition: Partition) -> bool {
        self.shared
            .partition_cell(partition)
            .is_some_and(|cell| cell.state.lock().received_dots.has_rejected_or_skipped_entries())
    }

    /// Advances the version vector past a range of missing log entries. Call this only if no other node has
    /// any of those entries. An entry that still arrives later is applied.
    pub fn skip_lost_log_entries(&self, gap: LogGap) {
        let Some(cell) = self.shared.partition_cell(gap.partition) else { return };
        let LogGap { partition, origin, first, last } = gap;
        let is_skipped = self.shared.with_partition_lock(cell, |state| {
            let was_still_open = state.received_dots.skip_lost_log_entries((origin, first, last));
            if was_still_open {
                state.mark_metadata_changed();
            }
            was_still_open
        });
        if is_skipped {
            let partition = partition.0;
            let replica = origin.replica.0;
            let entries = last - first + 1;
            sojourn_base::warn!(
                partition,
                replica,
                entries,
                "entries were lost together with the node that wrote them"
            );
            cell.version_vector_advanced_notify.notify_waiters();
            self.shared.notify_unlogged_vector_change();
        }
    }
}
