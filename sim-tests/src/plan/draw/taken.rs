//! Tracks which nodes are reserved by planned faults, and for how long.
//!
//! At the full level, a fault has exclusive use of its nodes, and another fault that needs them at the same
//! time does nothing. The generator skips faults with such a predictable conflict, so that most planned
//! faults are actually injected.

use super::super::{Fault, NodeId, PlannedFault, Shape};

/// The nodes that the faults generated so far have reserved, each with a start and end time in milliseconds.
#[derive(Default)]
pub(super) struct Taken(Vec<(NodeId, u64, u64)>);

impl Taken {
    /// Returns whether all nodes that a fault needs are unreserved for the fault's whole duration.
    pub(super) fn leaves(&self, planned: &PlannedFault, shape: &Shape) -> bool {
        let (from_ms, until_ms) = span_ms(planned);
        let nodes = nodes(&planned.fault, shape);
        let clashes = |(of, from, until): &(NodeId, u64, u64)| {
            nodes.contains(of) && *from <= until_ms && from_ms <= *until
        };
        !self.0.iter().any(clashes)
    }

    /// Reserves a fault's nodes for its duration, or permanently if the fault destroys them.
    pub(super) fn take(&mut self, planned: &PlannedFault, shape: &Shape) {
        // Cloning a disk does not disturb the original node, so it stays available to other faults.
        if !matches!(planned.fault, Fault::ClonedDisk { .. }) {
            let (from_ms, until_ms) = span_ms(planned);
            self.0.extend(nodes(&planned.fault, shape).into_iter().map(|node| (node, from_ms, until_ms)));
        }
    }
}

fn span_ms(planned: &PlannedFault) -> (u64, u64) {
    let until_ms = if is_for_good(&planned.fault) { u64::MAX } else { planned.at_ms + planned.lasts_ms };
    (planned.at_ms, until_ms)
}

/// Returns the nodes that a fault needs exclusively, or at least needs to be running.
fn nodes(fault: &Fault, shape: &Shape) -> Vec<NodeId> {
    match fault {
        // These faults leave the node running, and can overlap with other faults on it.
        Fault::SlowDisk { .. }
        | Fault::ClockDrift { .. }
        | Fault::ClockStep { .. }
        | Fault::Poison { .. } => Vec::new(),
        Fault::RegionPowerLoss { region } | Fault::RegionLost { region } => {
            let placed = shape.placed().filter(|(_, of)| *of == usize::from(*region));
            placed.map(|(node, _)| node).collect()
        }
        Fault::ZoneLoss { node } => shape.zone_mates(*node),
        Fault::NodesMoved { nodes } => nodes.clone(),
        _ => fault.node().into_iter().collect(),
    }
}

fn is_for_good(fault: &Fault) -> bool {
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
    use super::super::draw;
    use super::*;
    use crate::plan::Level;

    fn planned(at_ms: u64, lasts_ms: u64, fault: Fault) -> PlannedFault {
        PlannedFault { at_ms, lasts_ms, fault }
    }

    #[test]
    fn a_node_is_in_one_faults_hands_at_a_time() {
        let shape = draw(0, Level::Full).shape;
        let (node, other) = (NodeId(0), NodeId(1));
        let mut taken = Taken::default();
        let leaves =
            |taken: &Taken, at_ms, lasts_ms, fault| taken.leaves(&planned(at_ms, lasts_ms, fault), &shape);
        taken.take(&planned(10, 10, Fault::Pause { node }), &shape);
        assert!(!leaves(&taken, 15, 1, Fault::DiskFull { node }));
        assert!(!leaves(&taken, 5, 10, Fault::ClonedDisk { node }), "it does not run");
        assert!(leaves(&taken, 15, 1, Fault::DiskFull { node: other }));
        assert!(leaves(&taken, 15, 1, Fault::SlowDisk { node, by_ms: 1 }));
        assert!(leaves(&taken, 30, 1, Fault::Pause { node }));
        taken.take(&planned(30, 1, Fault::RegionLost { region: 0 }), &shape);
        assert!(!leaves(&taken, 50, 1, Fault::Pause { node }), "it is gone for good");
        assert!(leaves(&taken, 0, 5, Fault::Pause { node }));
    }
}
