//! Maps each node to its region, including the nodes that faults added.

use std::collections::BTreeMap;

use crate::plan::{Fault, NodeId, Plan};
use crate::record::{Happening, Outcome};

/// The region index of every node that appeared in a run.
pub(super) struct Places {
    regions: BTreeMap<NodeId, usize>,
}

impl Places {
    /// Builds the mapping from the plan and the timeline.
    ///
    /// The timeline does not record the region of an added node. Such a node is assigned to the region of the
    /// last node-adding fault that started or ended before the node appeared.
    pub(super) fn new(plan: &Plan, outcome: &Outcome) -> Self {
        let mut regions: BTreeMap<NodeId, usize> = plan.shape.placed().collect();
        let mut adds_to = None;
        for (_, happening) in &outcome.timeline {
            match happening {
                Happening::FaultBegan { fault, .. } | Happening::FaultEnded { fault, .. } => {
                    let fault = plan.faults.get(*fault).map(|planned| &planned.fault);
                    adds_to = fault.and_then(|fault| region_added_to(fault, &regions)).or(adds_to);
                }
                Happening::Node { node, .. } if !regions.contains_key(node) => {
                    regions.insert(*node, adds_to.unwrap_or(0));
                }
                _ => {}
            }
        }
        Self { regions }
    }

    /// Iterates over all nodes, each with the index of its region.
    pub(super) fn all(&self) -> impl Iterator<Item = (NodeId, usize)> {
        self.regions.iter().map(|(node, region)| (*node, *region))
    }

    /// Returns the index of a node's region, or 0 if the node is unknown.
    pub(super) fn region_of(&self, node: NodeId) -> usize {
        self.regions.get(&node).copied().unwrap_or(0)
    }
}

fn region_added_to(fault: &Fault, regions: &BTreeMap<NodeId, usize>) -> Option<usize> {
    match fault {
        Fault::AddNode { region } | Fault::RegionLost { region } => Some(usize::from(*region)),
        Fault::ClonedDisk { node } => regions.get(node).copied(),
        _ => None,
    }
}
