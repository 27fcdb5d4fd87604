//! An in-sync set, and the roster of nodes that it is chosen from.

use std::collections::BTreeSet;

use sojourn_model::session::ReplicaId;

pub(crate) type Nodes = BTreeSet<ReplicaId>;

/// Sets are ordered by number, and then by their other fields. Every node moves to the highest set that it
/// learns of, so concurrent proposals need no leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct InSyncSet {
    pub(crate) number: u64,
    pub(crate) members: Nodes,
    /// Whether an operator has allowed the members to serve although they are no majority.
    pub(crate) is_forced: bool,
}

/// The nodes of a region, according to the last cluster membership that this node received.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Roster {
    /// All nodes, including this one.
    pub(crate) nodes: Nodes,
    /// The nodes that count toward a majority. A joining or drained node counts only as the third.
    pub(crate) voters: Nodes,
    /// The joining and drained nodes, which serve no partition.
    pub(crate) idle: Nodes,
    /// The voters after the rebalancing that is in progress. Empty if there is none.
    pub(crate) next_voters: Nodes,
    /// The groups of nodes that replicate a partition, if two majorities need not share one of those nodes.
    pub(crate) separable_groups: BTreeSet<Nodes>,
    /// Whether the region is new, and still copies its data from other regions.
    pub(crate) awaits_first_partitions: bool,
    pub(crate) layout_version: u64,
    /// Identifies the assignment of partitions to the region's nodes.
    pub(crate) placement_hash: u64,
}

impl Roster {
    /// Returns whether `nodes` overlap every other majority. Other nodes may already know that the rebalancing
    /// has finished, so that includes the majorities of the next voters.
    pub(super) fn is_majority(&self, nodes: &Nodes) -> bool {
        2 * self.voters.intersection(nodes).count() > self.voters.len()
            && 2 * self.next_voters.intersection(nodes).count() >= self.next_voters.len()
    }

    /// Returns whether the region is so small that it could survive no failure if it needed a majority. While it
    /// grows beyond that, this applies only to a node that is in contact with half of the next voters.
    pub(super) fn is_exempt_from_majority(&self, is_in_contact: impl Fn(ReplicaId) -> bool) -> bool {
        let contact_count = || self.next_voters.iter().filter(|id| is_in_contact(**id)).count();
        self.voters.len() < 3 && (self.next_voters.len() < 3 || 2 * contact_count() >= self.next_voters.len())
    }
}
