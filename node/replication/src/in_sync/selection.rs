//! Finds the nodes that can work together, given the faults that they report about each other.
//!
//! A report does not show which of the two nodes is at fault: a node with a bad network blames all of its
//! neighbors. The node that is involved in the most reports is the likeliest cause.

use sojourn_model::session::ReplicaId;

use super::{NodeFault, Nodes};

#[derive(Clone, Copy, Debug)]
pub(super) struct Complaint {
    pub(super) by: ReplicaId,
    pub(super) about: ReplicaId,
    pub(super) fault: NodeFault,
}

#[derive(Debug)]
pub(super) struct Complaints(pub(super) Vec<Complaint>);

impl Complaints {
    /// Returns the complaints that rule out working together, even slowly.
    pub(super) fn fatal(&self) -> Self {
        let is_fatal =
            |complaint: &Complaint| matches!(complaint.fault, NodeFault::Disconnected | NodeFault::Stopped);
        Self(self.0.iter().copied().filter(is_fatal).collect())
    }

    /// Returns the other nodes that complain about `node`, or that it complains about.
    pub(super) fn opponents(&self, node: ReplicaId) -> Nodes {
        let involved = self.0.iter().filter(|complaint| complaint.by == node || complaint.about == node);
        involved.flat_map(|complaint| [complaint.by, complaint.about]).filter(|id| *id != node).collect()
    }

    pub(super) fn admits_fault(&self, node: ReplicaId) -> bool {
        self.0.iter().any(|complaint| complaint.by == node && complaint.about == node)
    }

    /// Returns whether `node` could join `nodes` without adding a complaint among them.
    pub(super) fn fits(&self, node: ReplicaId, nodes: &Nodes) -> bool {
        !self.admits_fault(node) && self.opponents(node).is_disjoint(nodes)
    }

    /// Removes the likeliest causes from `nodes` until no complaint remains among them.
    pub(super) fn evict(&self, mut nodes: Nodes) -> Nodes {
        let blame = |node: &ReplicaId| {
            let accusations = self.0.iter().filter(|complaint| complaint.about == *node).count();
            (self.admits_fault(*node), self.opponents(*node).len(), accusations, *node)
        };
        while let Some(culprit) =
            nodes.iter().copied().filter(|node| !self.fits(*node, &nodes)).max_by_key(blame)
        {
            nodes.remove(&culprit);
        }
        nodes
    }

    /// Adds each of the `candidates` that fits.
    pub(super) fn admit(&self, mut nodes: Nodes, candidates: &Nodes) -> Nodes {
        for candidate in candidates {
            if self.fits(*candidate, &nodes) {
                nodes.insert(*candidate);
            }
        }
        nodes
    }
}
