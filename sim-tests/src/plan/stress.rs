//! Recognizes the plans that G11 covers.

use super::{Fault, Plan, PlannedFault, SimulationDetailLevel};

impl Plan {
    /// Returns whether every fault slows down, fills or fails all disks of a region together. No node crashes in such a
    /// run: one with a failed disk restarts itself, and must keep every write.
    pub(crate) fn has_only_regional_stress(&self) -> bool {
        self.level == SimulationDetailLevel::FullStack
            && self.faults.len() > 1
            && self.faults.iter().all(|planned| self.hits_all_disks_of_region(planned))
    }

    fn hits_all_disks_of_region(&self, planned: &PlannedFault) -> bool {
        let moved_to = |node| match planned.fault {
            Fault::SlowDisk { by_ms, .. } => Fault::SlowDisk { node, by_ms },
            Fault::DiskFull { .. } => Fault::DiskFull { node },
            _ => Fault::DiskError { node },
        };
        let nodes = || self.shape.nodes_with_regions();
        nodes().find(|(node, _)| moved_to(*node) == planned.fault).is_some_and(|(_, region)| {
            nodes()
                .filter(|(_, it)| *it == region)
                .all(|(node, _)| self.faults.contains(&PlannedFault { fault: moved_to(node), ..*planned }))
        })
    }
}
