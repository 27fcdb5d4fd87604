//! Chooses which nodes are Raft voters.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::{BTreeMap, BTreeSet};

use sojourn_model::session::ReplicaId;

use super::{Node, NodeState};

/// Chooses the Raft voters from the active nodes. The number of voters is odd and at most `voters_max`, and
/// they are spread as evenly as possible over regions and availability zones.
///
/// Voters are picked from each region in turn, and within a region from each zone in turn. Nodes that joined
/// earlier are preferred. A new node therefore displaces at most one voter, and only to improve the spread.
/// Returns an empty set if no node is active.
#[must_use]
pub fn desired_voters(nodes: &BTreeMap<ReplicaId, Node>, voters_max: u32) -> BTreeSet<ReplicaId> {
    let mut regions: BTreeMap<&str, Vec<(usize, ReplicaId)>> = BTreeMap::new();
    let mut zones: BTreeMap<(&str, &str), usize> = BTreeMap::new();
    // Rank each node by the number of older nodes in its zone. Sorting by rank then puts one node from every
    // zone before any zone's second node. Nodes without a zone all have rank 0.
    for node in nodes.values().filter(|node| node.state == NodeState::Active) {
        let earlier_in_zone = zones.entry((&node.region, &node.zone)).or_default();
        regions.entry(&node.region).or_default().push((*earlier_in_zone, node.replica));
        *earlier_in_zone += usize::from(!node.zone.is_empty());
    }
    regions.values_mut().for_each(|region| region.sort_unstable());
    let active = regions.values().map(Vec::len).sum();
    let mut region_queues: Vec<Vec<(usize, ReplicaId)>> = regions.into_values().collect();
    // Replica IDs increase over time, so this sorts the regions by their oldest active node.
    region_queues.sort();
    let rounds = region_queues.iter().map(Vec::len).max().unwrap_or(0);
    let round_robin =
        (0..rounds).flat_map(|round| region_queues.iter().filter_map(move |region| region.get(round)));
    round_robin.map(|(_, replica)| *replica).take(voter_count(active, voters_max)).collect()
}

/// Returns the number of Raft voters for a cluster with `active` active nodes. This is the largest odd number
/// that does not exceed `active`, `voters_max` or 7, or 0 if no node is active.
fn voter_count(active: usize, voters_max: u32) -> usize {
    let allowed = active.min(usize::try_from(voters_max).unwrap_or(usize::MAX)).min(7);
    match allowed {
        0 => 0,
        even if even % 2 == 0 => even - 1,
        odd => odd,
    }
}

#[cfg(test)]
mod tests;
