//! Queries on the cluster state: which replicas serve a partition, and which nodes were removed.

use sojourn_node::membership::{ClusterState, Membership, NodeState};
use sojourn_node::session::{Partition, ReplicaId};

/// Returns whether `replica` serves client reads of `partition`.
pub(super) fn serves_partition(membership: &Membership, replica: ReplicaId, partition: Partition) -> bool {
    let Some(regions) = membership.layout.replicas_for_reads(partition) else { return false };
    regions.values().any(|replicas| replicas.contains(&replica))
}

/// Returns the replicas that serve `partition`, ordered by region.
pub(super) fn serving_replicas(membership: &Membership, partition: Partition) -> Vec<ReplicaId> {
    let regions = membership.layout.replicas_for_reads(partition);
    regions.into_iter().flat_map(|regions| regions.values().flatten().copied()).collect()
}

/// Returns whether partitions are being reassigned between nodes.
pub(super) fn is_rebalancing(membership: &Membership) -> bool {
    membership.layout.next.is_some()
}

pub(super) fn is_removed(state: &ClusterState, replica: ReplicaId) -> bool {
    state.nodes.get(&replica).is_some_and(|node| node.state == NodeState::Removed)
}

/// The state of a member that was permanently removed.
pub(super) const MEMBER_STATE_REMOVED: NodeState = NodeState::Removed;
