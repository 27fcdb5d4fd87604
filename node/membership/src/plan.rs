//! Previews the effect of membership changes without applying them.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::{BTreeMap, BTreeSet};

use sojourn_model::placement::{PartitionMove, lowest_replica_count_by_region};
use sojourn_model::session::{Partition, ReplicaId};

use super::{
    ChangeOutcome, ChangeRejection, ClusterState, Membership, MembershipChange, NodeState, desired_voters,
};

/// The predicted effect of a list of membership changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembershipChangeImpact {
    /// The partition moves that the changes would cause, for each partition whose set of replicas would
    /// change.
    pub moves: Vec<PartitionMove>,
    /// The partitions whose data would be lost, because the changes would remove their last reachable
    /// replica.
    pub lost: Vec<Partition>,
    /// The nodes that would be Raft voters after the changes.
    pub voters: BTreeSet<ReplicaId>,
    /// Maps each region name to the replica count of its least-replicated partition, as a `(before, after)`
    /// pair for the planned changes.
    pub replicas: BTreeMap<String, (usize, usize)>,
}

impl Membership {
    /// Predicts the effect of applying `changes` in order, without applying them.
    ///
    /// `is_reachable` reports whether a node is up. Only the removal of a node can lose a partition's data,
    /// because a draining node keeps serving its partitions until they have moved.
    ///
    /// # Errors
    /// Fails if the cluster would reject one of the changes.
    pub fn preview_changes(
        &self,
        changes: &[MembershipChange],
        voters_max: u32,
        is_reachable: impl Fn(ReplicaId) -> bool,
    ) -> Result<MembershipChangeImpact, ChangeRejection> {
        let mut state = ClusterState::from_view(self);
        for change in changes {
            let (next, outcome) = state.apply(change);
            if let ChangeOutcome::Refused(refusal) = outcome {
                return Err(refusal);
            }
            state = next;
        }
        let newest = state.newest_layout();
        let is_removed = |replica: &ReplicaId| {
            state.nodes.get(replica).is_none_or(|node| node.state == NodeState::Removed)
        };
        let is_lost = |replicas: Vec<ReplicaId>| {
            let removes_one = replicas.iter().any(is_removed);
            removes_one && !replicas.iter().any(|replica| !is_removed(replica) && is_reachable(*replica))
        };
        let partitions = (0..=u16::MAX).map(Partition).zip(&self.layout.partitions);
        let lost = partitions.filter(|(_, regions)| is_lost(regions.values().flatten().copied().collect()));
        let before = lowest_replica_count_by_region(&self.layout);
        let after = lowest_replica_count_by_region(&newest);
        let regions = before.keys().chain(after.keys()).cloned();
        let count_in =
            |fewest: &BTreeMap<String, usize>, region: &str| fewest.get(region).copied().unwrap_or_default();
        Ok(MembershipChangeImpact {
            moves: self.layout.moves_to(&newest),
            lost: lost.map(|(partition, _)| partition).collect(),
            voters: desired_voters(&state.nodes, voters_max),
            replicas: regions
                .map(|region| {
                    let fewest = (count_in(&before, &region), count_in(&after, &region));
                    (region, fewest)
                })
                .collect(),
        })
    }

    /// Returns whether a node should serve client requests. This is true for an active node, and for a
    /// draining node that still stores partitions.
    #[must_use]
    pub fn serves_traffic(&self, replica: ReplicaId) -> bool {
        let has_partitions =
            || self.layout.partitions.iter().flat_map(BTreeMap::values).flatten().any(|id| *id == replica);
        match self.nodes.get(&replica).map(|node| node.state) {
            Some(NodeState::Active) => true,
            Some(NodeState::Draining) => has_partitions(),
            Some(NodeState::Joining | NodeState::Removed) | None => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::JoinCandidate;

    /// Builds a membership with two nodes in `eu`, one node in `us`, and one replica of each partition per
    /// region.
    fn membership() -> Membership {
        let node = |name: &str, store: u32| JoinCandidate {
            name: name.to_owned(),
            region: name[..2].to_owned(),
            address: format!("{name}:7000"),
            weight: 1,
            zone: String::new(),
            store_id: format!("{store:032x}"),
            keeps_weight: false,
        };
        let bootstrap = MembershipChange::Found {
            cluster_id: "dev".to_owned(),
            partition_count: 16,
            replicas_per_region: 1,
            node: node("eu-1", 1),
        };
        let mut state = ClusterState::default().apply(&bootstrap).0;
        for (name, id) in [("eu-2", 2), ("us-1", 3)] {
            state = state.apply(&MembershipChange::Join(node(name, id.into()))).0;
            state = state.apply(&MembershipChange::Activate { replica: ReplicaId(id) }).0;
            while let Some(next) = state.layout().next {
                let replica = *next.unsynced.first().unwrap();
                state = state.apply(&MembershipChange::Synced { replica, layout_version: next.version }).0;
            }
        }
        Membership {
            cluster_id: "dev".to_owned(),
            epoch: 9,
            nodes: state.nodes.clone(),
            layout: Arc::new(state.layout()),
            voters: Vec::new(),
            leader: None,
            term: 1,
            keys: BTreeMap::new(),
        }
    }

    fn set_state(replica: u16, state: NodeState) -> MembershipChange {
        MembershipChange::SetState { replica: ReplicaId(replica), state }
    }

    #[test]
    fn drain_plan_lists_moves_and_loses_no_partitions() {
        let membership = membership();
        let plan = membership.preview_changes(&[set_state(2, NodeState::Draining)], 5, |_| true).unwrap();
        assert!(plan.lost.is_empty() && !plan.moves.is_empty());
        assert!(plan.moves.iter().all(|moved| moved.leaving == BTreeSet::from([ReplicaId(2)])));
        assert_eq!(plan.voters, BTreeSet::from([ReplicaId(1)]));
        assert_eq!(plan.replicas, BTreeMap::from([("eu".to_owned(), (1, 1)), ("us".to_owned(), (1, 1))]));
    }

    #[test]
    fn removal_loses_partitions_without_another_reachable_replica() {
        let membership = membership();
        let lost = |is_there: &dyn Fn(ReplicaId) -> bool| {
            membership.preview_changes(&[set_state(2, NodeState::Removed)], 5, is_there).unwrap().lost.len()
        };
        assert_eq!(lost(&|_| true), 0, "no partition must be lost while us-1 is reachable");
        let held =
            membership.layout.partitions.iter().filter(|regions| regions["eu"].contains(&ReplicaId(2)));
        assert_eq!(
            lost(&|replica| replica != ReplicaId(3)),
            held.count() - 1,
            "all its partitions except the global one must be lost"
        );
        let gone = membership.preview_changes(&[set_state(3, NodeState::Removed)], 5, |_| true).unwrap();
        assert_eq!(gone.replicas["us"], (1, 0));
    }

    #[test]
    fn plan_fails_for_change_that_cluster_would_reject() {
        let all = [
            set_state(1, NodeState::Draining),
            set_state(2, NodeState::Draining),
            set_state(3, NodeState::Draining),
        ];
        let refused = membership().preview_changes(&all, 5, |_| true).unwrap_err();
        assert_eq!(refused, ChangeRejection::LastActive { replica: ReplicaId(3) });
    }
}
