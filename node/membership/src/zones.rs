//! Keeps availability zones out of the Raft log until every member supports them.
//!
//! Each node computes the layout from the committed state. A release before 08c6f67b ignores zones, so it would
//! compute a different layout. Such a node cannot join or replicate, but a member still receives the Raft log until
//! it is upgraded, because Raft messages do not identify the release.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;

use sojourn_model::session::ReplicaId;

use super::{AddressBook, MembershipChange, Node, NodeState};

fn current_members(nodes: &BTreeMap<ReplicaId, Node>) -> impl Iterator<Item = &Node> {
    nodes.values().filter(|node| node.state != NodeState::Removed)
}

fn are_zones_in_use(nodes: &BTreeMap<ReplicaId, Node>) -> bool {
    current_members(nodes).any(|node| !node.zone.is_empty())
}

/// Clears the availability zone in a join request if some member runs a release that does not support zones.
/// The joining node keeps repeating its request, so its zone is committed once all members are upgraded.
pub(super) fn clear_zone_unless_all_support_it(
    change: &mut MembershipChange,
    nodes: &BTreeMap<ReplicaId, Node>,
    book: &AddressBook,
) {
    if let MembershipChange::Join(candidate) = change
        && !are_zones_in_use(nodes)
        && !current_members(nodes).all(|node| book.supports_zones(node.replica))
    {
        candidate.zone.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AddressAnnouncement, ClusterState, JoinCandidate};

    fn candidate(name: &str, zone: &str) -> JoinCandidate {
        let region = "eu".into();
        let address = format!("{name}:1");
        let (name, store_id, zone) = (name.into(), name.into(), zone.into());
        JoinCandidate { name, region, address, weight: 1, zone, store_id, keeps_weight: false }
    }

    #[test]
    fn zones_are_never_mixed_with_releases_that_lack_support() {
        let node = candidate("a", "");
        let bootstrap = MembershipChange::Found {
            cluster_id: "c".into(),
            partition_count: 4,
            replicas_per_region: 3,
            node,
        };
        let (state, _) = ClusterState::default().apply(&bootstrap);
        let mut book = AddressBook::default();
        let announced = |supports_zones| AddressAnnouncement {
            address: "a:1".into(),
            number: 1,
            key: None,
            supports_zones,
        };
        let joined = |book: &AddressBook| {
            let mut join = MembershipChange::Join(candidate("b", "z1"));
            clear_zone_unless_all_support_it(&mut join, &state.nodes, book);
            state.clone().apply(&join).0.nodes
        };

        book.merge_announcement(ReplicaId(1), announced(false));
        assert_eq!(joined(&book)[&ReplicaId(2)].zone, "");

        book.merge_announcement(ReplicaId(1), announced(true));
        assert_eq!(joined(&book)[&ReplicaId(2)].zone, "z1");
    }
}
