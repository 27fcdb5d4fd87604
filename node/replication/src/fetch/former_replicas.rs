//! Finds out whether a node still stores a partition that has moved away from it.
//!
//! A layout change needs only a majority of the old replicas. The others may have writes that no current replica has,
//! so no decision that needs every write may be made until they have released the partition.

use std::future::Future;

use futures::future::join_all;
use sojourn_membership::{MembershipWatch, NodeState};
use sojourn_model::session::{Key, ReplicaId};

use super::PeerRecord;

/// Returns whether a node other than `me` and the replicas may have data of the partition of `key`. `fetch_heads` asks
/// one node for metadata.
pub(crate) async fn has_former_replica<Response: Future<Output = Option<(u64, Vec<PeerRecord>)>>>(
    membership: &MembershipWatch,
    me: ReplicaId,
    key: Key,
    fetch_heads: impl Fn(ReplicaId, Vec<Key>) -> Response,
) -> bool {
    let membership = membership.borrow().clone();
    let layout = &membership.layout;
    let replicas = layout.replicas_for_writes(key.partition(layout.partition_count));
    let is_replica = |node| replicas.is_some_and(|it| it.values().flatten().any(|replica| *replica == node));
    let others = membership.nodes.values().filter(|node| {
        matches!(node.state, NodeState::Active | NodeState::Draining)
            && node.replica != me
            && !is_replica(node.replica)
    });
    let responses = join_all(others.map(|node| fetch_heads(node.replica, vec![key]))).await;
    let has_released = |(_, heads): &(u64, Vec<PeerRecord>)| heads.iter().all(|head| head.held_in_part);
    !responses.iter().all(|response| response.as_ref().is_some_and(has_released))
}
