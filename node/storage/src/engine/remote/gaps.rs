//! Finds gaps in the received log entries, and skips the gaps that no node can fill.

use sojourn_model::session::{Origin, Partition};

use crate::engine::Engine;

/// A range of one origin's entries that a partition is missing, although it has received a later entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Gap {
    /// The partition that is missing the entries.
    pub partition: Partition,
    /// The origin of the missing entries.
    pub origin: Origin,
    /// The first missing sequence number.
    pub first: u64,
    /// The last missing sequence number (inclusive).
    pub last: u64,
}

impl Engine {
    /// Returns the first gap of each origin in each partition.
    #[must_use]
    pub fn gaps(&self) -> Vec<Gap> {
        let mut gaps = Vec::new();
        for (partition, cell) in (0..).map(Partition).zip(&self.shared.cells) {
            let state = cell.state.lock();
            let open = state.vectors.gaps();
            gaps.extend(open.map(|(origin, first, last)| Gap { partition, origin, first, last }));
        }
        gaps
    }

    /// Returns whether this node has any entry in a peer's gap. Also returns `true` if the gap's origin is
    /// retired here.
    #[must_use]
    pub fn holds_any(&self, gap: Gap) -> bool {
        self.shared.cell(gap.partition).is_some_and(|cell| {
            let vectors = &cell.state.lock().vectors;
            let next = vectors.next_held(gap.origin, gap.first);
            next.is_some_and(|seq| seq <= gap.last) || vectors.retired().contains(gap.origin)
        })
    }

    /// Returns whether a partition's version vector covers entries that were rejected or skipped, and are
    /// therefore missing.
    #[must_use]
    pub fn lacks_some(&self, partition: Partition) -> bool {
        self.shared.cell(partition).is_some_and(|cell| cell.state.lock().vectors.lacks_some())
    }

    /// Skips a gap, so that the version vector can advance past it. Call this only if no other node has any
    /// of the gap's entries. An entry that still arrives later is applied.
    pub fn pass_over(&self, gap: Gap) {
        let Some(cell) = self.shared.cell(gap.partition) else { return };
        let Gap { partition, origin, first, last } = gap;
        let is_skipped = self.shared.with(cell, |state| {
            let is_open = state.vectors.skip((origin, first, last));
            if is_open {
                state.touch_metadata();
            }
            is_open
        });
        if is_skipped {
            let (partition, replica, entries) = (partition.0, origin.replica.0, last - first + 1);
            sojourn_base::warn!(
                partition,
                replica,
                entries,
                "entries were lost together with the node that wrote them"
            );
            cell.advanced.notify_waiters();
            self.shared.jumped();
        }
    }
}
