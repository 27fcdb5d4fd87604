//! Makes requests that need other replicas fail fast when too few of those replicas are reachable.

use std::future::Future;
use std::time::Duration;

use sojourn_membership::MembershipWatch;
use sojourn_model::session::{Dot, Partition, ReplicaId};

use super::Consistency;
use super::acks::{AckShortfall, ConfirmationTracker};
use super::quorum::QuorumRequirements;

/// The longest time that an unresponsive node may delay a request, in addition to the expected round trip.
pub(super) const UNRESPONSIVE_PEER_WAIT_MAX: Duration = Duration::from_millis(300);

/// Waits until enough replicas have confirmed a write of this node to satisfy the consistency `level`.
/// `linked` returns the replicas that have an open link to this node.
///
/// # Errors
/// Returns `AckShortfall` if too few replicas confirm within `timeout`, or if too few have an open link.
pub async fn wait_for_replicas_to_confirm_write(
    acks: &ConfirmationTracker,
    membership: &MembershipWatch,
    (partition, dot): (Partition, Dot),
    level: Consistency,
    timeout: Duration,
    linked: impl Fn() -> Vec<ReplicaId>,
) -> Result<(), AckShortfall> {
    let wait = |timeout| acks.wait_for_consistency_level(partition, dot, level, membership.clone(), timeout);
    // A replica sends confirmations only over its link to this node, so it cannot confirm without one.
    let quorum_unreachable = async {
        loop {
            // Sleep before the first check, because a link that has just broken often reconnects within this
            // time.
            tokio::time::sleep(UNRESPONSIVE_PEER_WAIT_MAX).await;
            let linked = linked();
            let quorums = QuorumRequirements::new(level, dot.origin.replica, &membership.borrow(), partition);
            let write = (partition, dot.origin, dot.seq);
            let is_reachable =
                |quorums| acks.can_reach_quorums(write, &quorums, |replica| linked.contains(&replica));
            if !quorums.is_none_or(is_reachable) {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        outcome = wait(timeout) => outcome,
        // A wait with a zero timeout counts the confirmations once more and builds the shortfall.
        () = quorum_unreachable => wait(Duration::ZERO).await,
    }
}

/// Awaits a replica's `response`. If `is_linked` is `false`, the replica may be down, so the wait has a short
/// timeout. Returns `None` if that timeout expires.
pub async fn await_replica_response<T>(
    is_linked: bool,
    response: impl Future<Output = Option<T>>,
) -> Option<T> {
    if is_linked {
        return response.await;
    }
    tokio::time::timeout(UNRESPONSIVE_PEER_WAIT_MAX, response).await.ok().flatten()
}
