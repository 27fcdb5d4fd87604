//! Tracks which nodes are reserved by planned faults, and for how long.
//!
//! In full-level simulations, a fault has exclusive use of its nodes, so another fault that needs them at the
//! same time does nothing. The generator skips faults with such a conflict, so that most planned faults are
//! actually injected.

use super::super::{Fault, NodeId, PlannedFault, SimClusterConfig};

/// Tracks which nodes are reserved by the faults generated so far, so that two faults do not need the same
/// node at the same time. Each entry is `(node, start_ms, end_ms)`.
#[derive(Default)]
pub(super) struct NodeReservations(Vec<(NodeId, u64, u64)>);

impl NodeReservations {
    /// Returns whether all nodes that a fault needs are unreserved for the fault's whole duration.
    pub(super) fn are_nodes_available_for(&self, planned: &PlannedFault, shape: &SimClusterConfig) -> bool {
        let (from_ms, until_ms) = exclusive_node_use_period_ms(planned);
        let nodes = nodes_to_reserve_for_fault(&planned.fault, shape);
        let conflicts = |(reserved, from, until): &(NodeId, u64, u64)| {
            nodes.contains(reserved) && *from <= until_ms && from_ms <= *until
        };
        !self.0.iter().any(conflicts)
    }

    /// Reserves a fault's nodes for its duration, or permanently if the fault destroys them.
    pub(super) fn reserve_nodes_for(&mut self, planned: &PlannedFault, shape: &SimClusterConfig) {
        // Cloning a disk does not disturb the original node, so it stays available to other faults.
        if !matches!(planned.fault, Fault::ClonedDisk { .. }) {
            let (from_ms, until_ms) = exclusive_node_use_period_ms(planned);
            self.0.extend(
                nodes_to_reserve_for_fault(&planned.fault, shape)
                    .into_iter()
                    .map(|node| (node, from_ms, until_ms)),
            );
        }
    }
}

fn exclusive_node_use_period_ms(planned: &PlannedFault) -> (u64, u64) {
    let until_ms = if destroys_nodes_permanently(&planned.fault) {
        u64::MAX
    } else {
        planned.start_at_ms + planned.lasts_ms
    };
    (planned.start_at_ms, until_ms)
}

/// Returns the nodes that must be running, and not in use by another fault, for `fault` to be injected.
fn nodes_to_reserve_for_fault(fault: &Fault, shape: &SimClusterConfig) -> Vec<NodeId> {
    match fault {
        // These faults leave the node running, and can overlap with other faults on it.
        Fault::SlowDisk { .. }
        | Fault::ClockDrift { .. }
        | Fault::ClockStep { .. }
        | Fault::SlowLink { .. }
        | Fault::BlockedPort { .. }
        | Fault::Poison { .. } => Vec::new(),
        Fault::RegionPowerLoss { region } | Fault::RegionLost { region } => {
            let region_nodes =
                shape.nodes_with_regions().filter(|(_, node_region)| *node_region == usize::from(*region));
            region_nodes.map(|(node, _)| node).collect()
        }
        Fault::ZoneLoss { node } => shape.nodes_in_same_zone(*node),
        Fault::NodesMoved { nodes } => nodes.clone(),
        _ => fault.target_node().into_iter().collect(),
    }
}

fn destroys_nodes_permanently(fault: &Fault) -> bool {
    matches!(
        fault,
        Fault::RegionLost { .. }
            | Fault::RemoveNode { .. }
            | Fault::RetireNode { .. }
            | Fault::ReplaceNode { .. }
            | Fault::RemovedNodeReturns { .. }
            | Fault::WipedNode { .. }
    )
}

#[cfg(test)]
mod tests {
    use super::super::generate_simulation_plan;
    use super::*;
    use crate::internal::plan::SimulationDetailLevel;

    fn planned_fault(start_at_ms: u64, lasts_ms: u64, fault: Fault) -> PlannedFault {
        PlannedFault { start_at_ms, lasts_ms, fault }
    }

    #[test]
    fn reserves_node_for_one_fault_at_a_time() {
        let shape = generate_simulation_plan(0, SimulationDetailLevel::FullStack).shape;
        let node = NodeId(0);
        let other = NodeId(1);
        let mut reservations = NodeReservations::default();
        let is_free = |reservations: &NodeReservations, at_ms, lasts_ms, fault| {
            reservations.are_nodes_available_for(&planned_fault(at_ms, lasts_ms, fault), &shape)
        };
        reservations.reserve_nodes_for(&planned_fault(10, 10, Fault::Pause { node }), &shape);
        assert!(!is_free(&reservations, 15, 1, Fault::DiskFull { node }));
        assert!(
            !is_free(&reservations, 5, 10, Fault::ClonedDisk { node }),
            "a paused node must not be available for another fault"
        );
        assert!(is_free(&reservations, 15, 1, Fault::DiskFull { node: other }));
        assert!(is_free(&reservations, 15, 1, Fault::SlowDisk { node, by_ms: 1 }));
        assert!(is_free(&reservations, 30, 1, Fault::Pause { node }));
        reservations.reserve_nodes_for(&planned_fault(30, 1, Fault::RegionLost { region: 0 }), &shape);
        assert!(
            !is_free(&reservations, 50, 1, Fault::Pause { node }),
            "a permanently removed node must stay unavailable"
        );
        assert!(is_free(&reservations, 0, 5, Fault::Pause { node }));
    }
}
