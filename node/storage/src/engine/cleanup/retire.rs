//! Removes origins from version vectors once all replicas have agreed to retire them (see
//! `replication/core/retire`).

use sojourn_model::session::{Partition, RetiredOrigins, VersionVector};

use crate::engine::maintenance::Maintenance;

impl Maintenance {
    /// Returns a partition's retired origins: past node incarnations that its version vector no longer lists,
    /// because every replica has all of their writes.
    #[must_use]
    pub fn retired_origins(&self, partition: Partition) -> RetiredOrigins {
        self.shared
            .partition_cell(partition)
            .map(|cell| cell.state.lock().received_dots.retired_origins().clone())
            .unwrap_or_default()
    }

    /// Removes the given origins (past node incarnations) from a partition's version vector, so that the
    /// vector does not grow with every restart. The partition's records must already contain all writes from
    /// those origins.
    pub fn retire_origins(&self, partition: Partition, mut origins_to_retire: RetiredOrigins) {
        let shared = &self.shared;
        let Some(cell) = shared.partition_cell(partition) else { return };
        // A node that started from an old snapshot may be using an incarnation that its peers have retired.
        // Its sequence numbers come from the version vector, so retiring its current origin would make it
        // reuse dots.
        let local_origin = shared.local_origin();
        if origins_to_retire.contains(local_origin) {
            origins_to_retire.remove(local_origin.replica);
        }
        let has_changed = shared.with_partition_lock(cell, |state| {
            let has_changed = state.pending_disk_cleanup().is_none()
                && shared.adopt_writes_without_entries(state, |dots| {
                    dots.retire_origins(&origins_to_retire, self.is_policy_and_principal_partition(partition))
                });
            if has_changed {
                state.mark_metadata_changed();
            }
            has_changed
        });
        if has_changed {
            cell.version_vector_advanced_notify.notify_waiters();
            shared.notify_unlogged_vector_change();
        }
    }

    /// Returns the version vector that a replica must reach to count as having applied a logout. `vector` is
    /// the logout's original version vector. It may name past node incarnations that replicas have since
    /// pruned from their vectors, so those entries are converted to the pruned form.
    ///
    /// A logout that was lost with its node must never count as applied. For a single session, the caller
    /// detects such a loss by reading the session's record. That is not possible for a logout of many
    /// sessions, so its entry is converted only if this node is known to have received the logout.
    #[must_use]
    pub fn make_logout_vector_comparable(
        &self,
        partition: Partition,
        mut vector: VersionVector,
    ) -> VersionVector {
        if let Some(cell) = self.shared.partition_cell(partition) {
            cell.state.lock().received_dots.merge_retired_origins_into_one_entry(
                &mut vector,
                self.is_policy_and_principal_partition(partition),
            );
        }
        vector
    }

    fn is_policy_and_principal_partition(&self, partition: Partition) -> bool {
        partition == Partition::global(self.shared.config.partition_count)
    }
}
