//! Validates simulation plans, and renumbers the nodes and regions that a fault refers to.

use crate::internal::plan::{Fault, NodeId, Plan};

/// The reason that a simulation plan is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// The plan has no regions, or has a region without nodes.
    #[error("the plan has no {0}")]
    MissingRegionsOrNodes(&'static str),
    /// A fault refers to a node or region that does not exist.
    #[error("fault {fault_index} refers to a node or region that is not in the plan")]
    UnknownNodeOrRegion {
        /// The index of the invalid fault in the plan's list of faults.
        fault_index: usize,
    },
    /// An operation refers to a client or session that does not exist.
    #[error("operation {operation_index} refers to a client or session that is not in the plan")]
    UnknownClientOrSession {
        /// The index of the invalid operation in the plan's list of operations.
        operation_index: usize,
    },
    /// The faults or the operations are not sorted by time.
    #[error("the {0} are not ordered by time")]
    NotSortedByTime(&'static str),
}

/// Checks that a plan is sorted by time, and refers only to nodes, regions, clients and sessions that exist.
/// Generated plans are always valid, but a plan from a file may not be.
///
/// # Errors
/// Returns a [`PlanError`] for the first problem found.
pub fn validate_plan(plan: &Plan) -> Result<(), PlanError> {
    let shape = &plan.shape;
    if shape.regions.is_empty() {
        return Err(PlanError::MissingRegionsOrNodes("regions"));
    }
    if shape.regions.iter().any(|region| region.initial_node_count == 0) {
        return Err(PlanError::MissingRegionsOrNodes("nodes in one of its regions"));
    }
    let node_count = node_count_including_added(plan);
    let region_count = shape.regions.len();
    let existing_node = |id: NodeId| (u32::from(id.0) < node_count).then_some(id);
    let region = |index: u16| (usize::from(index) < region_count).then_some(index);
    for (fault_index, planned) in plan.faults.iter().enumerate() {
        // Both mappings keep valid numbers and drop the others, so only an invalid fault changes.
        if renumber_fault_targets(&planned.fault, existing_node, region).as_ref() != Some(&planned.fault) {
            return Err(PlanError::UnknownNodeOrRegion { fault_index });
        }
    }
    for (operation_index, planned_operation) in plan.operations.iter().enumerate() {
        if planned_operation.client_index >= shape.client_count
            || planned_operation.session.0 >= shape.session_count
        {
            return Err(PlanError::UnknownClientOrSession { operation_index });
        }
    }
    if !plan.faults.is_sorted_by_key(|planned| planned.start_at_ms) {
        return Err(PlanError::NotSortedByTime("faults"));
    }
    if !plan.operations.is_sorted_by_key(|planned_operation| planned_operation.at_ms) {
        return Err(PlanError::NotSortedByTime("operations"));
    }
    Ok(())
}

/// Returns the number of initial nodes plus the number of nodes that the plan's faults may add.
fn node_count_including_added(plan: &Plan) -> u32 {
    let added = plan.faults.iter().map(|planned| match planned.fault {
        Fault::AddNode { .. } | Fault::ClonedDisk { .. } | Fault::WrongKey { .. } => 1,
        Fault::RegionLost { region } => plan
            .shape
            .regions
            .get(usize::from(region))
            .map_or(0, |region| u32::from(region.initial_node_count)),
        _ => 0,
    });
    u32::from(plan.shape.initial_node_count()) + added.sum::<u32>()
}

/// Returns a copy of `fault` in which each node ID is replaced using `node`, and each region index using
/// `region`.
///
/// Returns `None` if either function returns `None` for a target. In a list of nodes, such as one side of a
/// network partition, those nodes are dropped instead, and the result is `None` only if the list becomes
/// empty.
pub(crate) fn renumber_fault_targets(
    fault: &Fault,
    node: impl Fn(NodeId) -> Option<NodeId>,
    region: impl Fn(u16) -> Option<u16>,
) -> Option<Fault> {
    let mut fault = fault.clone();
    let (nodes, regions, node_list) = fault_targets_mut(&mut fault);
    for target in nodes {
        *target = node(*target)?;
    }
    for target in regions {
        *target = region(*target)?;
    }
    if let Some(node_list) = node_list {
        *node_list = node_list.iter().filter_map(|id| node(*id)).collect();
        if node_list.is_empty() {
            return None;
        }
    }
    Some(fault)
}

/// Mutable references to everything that a fault targets: its single nodes, its region indexes, and its list
/// of nodes if it has one, such as one side of a network partition.
type FaultTargets<'a> = (Vec<&'a mut NodeId>, Vec<&'a mut u16>, Option<&'a mut Vec<NodeId>>);

fn fault_targets_mut(fault: &mut Fault) -> FaultTargets<'_> {
    match fault {
        Fault::RegionCut { region, .. }
        | Fault::RegionPowerLoss { region }
        | Fault::RegionLost { region }
        | Fault::AddNode { region }
        | Fault::WrongKey { region }
        | Fault::Restore { region }
        | Fault::Overload { region } => (Vec::new(), vec![region], None),
        Fault::Partition { left, .. } | Fault::NodesMoved { nodes: left } => {
            (Vec::new(), Vec::new(), Some(left))
        }
        Fault::Bridge { node, left } => (vec![node], Vec::new(), Some(left)),
        Fault::OneWay { from, to } | Fault::Clog { from, to } => (vec![from, to], Vec::new(), None),
        Fault::Reset { a, b } => (vec![a, b], Vec::new(), None),
        other => (other.target_node_mut().into_iter().collect(), Vec::new(), None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::internal::plan::{NetworkPartitionMode, PlannedFault, SimulationDetailLevel};
    use crate::internal::scenarios;

    fn example_plan() -> Plan {
        scenarios::find_scenario("region-cut").unwrap().plan_for_seed(1, SimulationDetailLevel::Core).unwrap()
    }

    #[test]
    fn accepts_generated_plan() {
        assert_eq!(validate_plan(&example_plan()), Ok(()));
    }

    #[test]
    fn rejects_unknown_nodes_regions_and_clients() {
        let mut invalid = example_plan();
        invalid.faults[0].fault = Fault::RegionCut { region: 9, cut: NetworkPartitionMode::Drop };
        assert_eq!(validate_plan(&invalid), Err(PlanError::UnknownNodeOrRegion { fault_index: 0 }));
        invalid.faults[0].fault =
            Fault::Partition { left: vec![NodeId(0), NodeId(99)], cut: NetworkPartitionMode::Drop };
        assert_eq!(validate_plan(&invalid), Err(PlanError::UnknownNodeOrRegion { fault_index: 0 }));
        let mut invalid = example_plan();
        invalid.operations[3].client_index = invalid.shape.client_count;
        assert_eq!(validate_plan(&invalid), Err(PlanError::UnknownClientOrSession { operation_index: 3 }));
    }

    #[test]
    fn accepts_reference_to_node_added_by_fault() {
        let mut grown = example_plan();
        let node = NodeId(grown.shape.initial_node_count());
        let fault_at = |start_at_ms, fault| PlannedFault { start_at_ms, lasts_ms: 1, fault };
        grown.faults = vec![fault_at(1, Fault::Pause { node })];
        assert!(validate_plan(&grown).is_err());
        grown.faults.insert(0, fault_at(0, Fault::AddNode { region: 0 }));
        assert_eq!(validate_plan(&grown), Ok(()));
    }

    #[test]
    fn rejects_unsorted_operations() {
        let mut broken = example_plan();
        broken.operations.reverse();
        assert_eq!(validate_plan(&broken), Err(PlanError::NotSortedByTime("operations")));
    }

    #[test]
    fn renumber_drops_unmapped_nodes() {
        let only_even = |id: NodeId| id.0.is_multiple_of(2).then_some(NodeId(id.0 / 2));
        let fault = Fault::Bridge { node: NodeId(4), left: vec![NodeId(1), NodeId(2)] };
        let renumbered = renumber_fault_targets(&fault, only_even, Some);
        assert_eq!(renumbered, Some(Fault::Bridge { node: NodeId(2), left: vec![NodeId(1)] }));
        assert_eq!(renumber_fault_targets(&Fault::Pause { node: NodeId(1) }, only_even, Some), None);
    }
}
