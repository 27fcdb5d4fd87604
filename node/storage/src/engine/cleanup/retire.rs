//! Retires the origins that all replicas have agreed on (`replication/core/retire`).

use sojourn_model::session::{Partition, Retired, VersionVector};

use crate::engine::Engine;

impl Engine {
    /// The retired origins of a partition.
    #[must_use]
    pub fn retired(&self, partition: Partition) -> Retired {
        self.shared
            .cell(partition)
            .map(|cell| cell.state.lock().vectors.retired().clone())
            .unwrap_or_default()
    }

    /// Removes origins from a partition's version vector. Its records must contain all their writes.
    pub fn retire(&self, partition: Partition, mut floors: Retired) {
        let shared = &self.shared;
        let Some(cell) = shared.cell(partition) else { return };
        // After a start from an old snapshot this node may have an incarnation that others have retired. It numbers its
        // writes by the vector, so forgetting that origin would issue the same dots again.
        let own = shared.origin();
        if floors.contains(own) {
            floors.remove(own.replica);
        }
        let has_changed = shared.with(cell, |state| {
            let has_changed =
                state.leftovers().is_none() && state.vectors.retire(&floors, self.is_global(partition));
            if has_changed {
                state.touch_metadata();
            }
            has_changed
        });
        if has_changed {
            cell.advanced.notify_waiters();
            shared.jumped();
        }
    }

    /// The vector that replicas must reach to have the writes that a receipt names, even if their origin is retired.
    ///
    /// A write that was lost with its node must never count as applied. For a session the caller sees that in the record.
    /// A global logout does not name its record, so there an origin stays in the vector unless the write is known.
    #[must_use]
    pub fn receipt_vector(&self, partition: Partition, mut vector: VersionVector) -> VersionVector {
        if let Some(cell) = self.shared.cell(partition) {
            cell.state.lock().vectors.normalize(&mut vector, self.is_global(partition));
        }
        vector
    }

    fn is_global(&self, partition: Partition) -> bool {
        partition == Partition::global(self.shared.config.partition_count)
    }
}
