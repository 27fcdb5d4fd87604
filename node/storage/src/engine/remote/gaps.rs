//! Finds missing log entries, and skips those that no node holds any more.

use sojourn_model::session::{Origin, Partition};

use crate::engine::Engine;

/// Entries of one origin that a partition lacks although it holds a later one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Gap {
    /// The partition.
    pub partition: Partition,
    /// The origin of the missing entries.
    pub origin: Origin,
    /// The number of the first.
    pub first: u64,
    /// The number of the last.
    pub last: u64,
}

impl Engine {
    /// The first gap of each origin of each partition.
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

    /// Whether this node holds any of the entries that a peer lacks.
    #[must_use]
    pub fn holds_any(&self, gap: Gap) -> bool {
        self.shared.cell(gap.partition).is_some_and(|cell| {
            let vectors = &cell.state.lock().vectors;
            let next = vectors.next_held(gap.origin, gap.first);
            next.is_some_and(|seq| seq <= gap.last) || vectors.retired().contains(gap.origin)
        })
    }

    /// Whether a partition's version vector names entries that are not held: they were refused or
    /// skipped.
    #[must_use]
    pub fn lacks_some(&self, partition: Partition) -> bool {
        self.shared.cell(partition).is_some_and(|cell| cell.state.lock().vectors.lacks_some())
    }

    /// Skips a gap, so that the version vector can advance beyond it. Only for a gap of which no
    /// other node holds any entry. If one of the entries arrives all the same, it is taken.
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
