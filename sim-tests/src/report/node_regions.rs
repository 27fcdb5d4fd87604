//! Maps each node to its region, including the nodes that joined during the run.

use std::collections::BTreeMap;

use crate::internal::plan::{Fault, NodeId, Plan};
use crate::internal::record::{RunEvent, RunOutcome};

/// The region index of every node that appeared in a run.
pub(super) struct NodeToRegionMap {
    region_by_node: BTreeMap<NodeId, usize>,
}

impl NodeToRegionMap {
    /// Builds the node-to-region mapping from the plan and the run's events.
    ///
    /// The events do not record the region of a node that joins during the run. Such a node is assigned the
    /// region of the last node-adding fault, such as `AddNode`, that started or ended before it joined.
    pub(super) fn new(plan: &Plan, outcome: &RunOutcome) -> Self {
        let mut region_by_node: BTreeMap<NodeId, usize> = plan.shape.nodes_with_regions().collect();
        let mut new_node_region = None;
        for (_, event) in &outcome.timeline {
            match event {
                RunEvent::FaultStarted { fault_index, .. } | RunEvent::FaultEnded { fault_index, .. } => {
                    let fault_index = plan.faults.get(*fault_index).map(|planned| &planned.fault);
                    new_node_region = fault_index
                        .and_then(|fault_index| region_where_fault_adds_nodes(fault_index, &region_by_node))
                        .or(new_node_region);
                }
                RunEvent::NodeStateChanged { node, .. } if !region_by_node.contains_key(node) => {
                    region_by_node.insert(*node, new_node_region.unwrap_or(0));
                }
                _ => {}
            }
        }
        Self { region_by_node }
    }

    /// Iterates over all nodes, each with the index of its region.
    pub(super) fn iter(&self) -> impl Iterator<Item = (NodeId, usize)> {
        self.region_by_node.iter().map(|(node, region)| (*node, *region))
    }

    /// Returns the index of a node's region, or 0 if the node is unknown.
    pub(super) fn region_of(&self, node: NodeId) -> usize {
        self.region_by_node.get(&node).copied().unwrap_or(0)
    }
}

fn region_where_fault_adds_nodes(fault: &Fault, regions: &BTreeMap<NodeId, usize>) -> Option<usize> {
    match fault {
        Fault::AddNode { region } | Fault::RegionLost { region } => Some(usize::from(*region)),
        Fault::ClonedDisk { node } => regions.get(node).copied(),
        _ => None,
    }
}
