//! Makes requests that need other replicas fail fast when too few of those replicas are reachable.

use std::future::Future;
use std::time::Duration;

use sojourn_membership::MembershipWatch;
use sojourn_model::session::{Dot, Key, Partition, ReplicaId};

use super::Consistency;
use super::acks::{AckShortfall, ConfirmationTracker};
use super::driver::{Replication, ReplicationContext};
use super::fetch::{FetchScope, PeerRecord};
use super::quorum::QuorumRequirements;

/// The longest time that an unresponsive node may delay a request, in addition to the expected round trip.
pub(super) const UNRESPONSIVE_PEER_WAIT_MAX: Duration = Duration::from_millis(300);

impl Replication {
    /// Waits until enough replicas have synced a write of this node to satisfy the consistency `level`. This
    /// node counts as one of the replicas. The write must have its `ack` flag set.
    ///
    /// # Errors
    /// Returns `AckShortfall` if too few replicas confirm within `timeout`, or if too few have an open link
    /// to this node. The write continues to replicate.
    pub async fn wait_for_confirmations(
        &self,
        partition: Partition,
        dot: Dot,
        level: Consistency,
        timeout: Duration,
    ) -> Result<(), AckShortfall> {
        let shared = &self.context;
        let write = (partition, dot);
        wait_for_confirmations(
            &shared.confirmation_tracker,
            &shared.membership,
            write,
            level,
            timeout,
            || shared.linked_peers(),
        )
        .await
    }

    /// Returns how long a forwarded request may go without a response before `replica` is suspected to be
    /// down.
    #[must_use]
    pub fn suspicion_timeout(&self, replica: ReplicaId) -> Duration {
        self.context.state.lock().core.round_trip_time(replica) + UNRESPONSIVE_PEER_WAIT_MAX
    }
}

/// Waits until enough replicas have confirmed a write of this node to satisfy the consistency `level`.
/// `linked` returns the replicas that have an open link to this node.
///
/// # Errors
/// Returns `AckShortfall` if too few replicas confirm within `timeout`, or if too few have an open link.
pub async fn wait_for_confirmations(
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
pub async fn timeout_if_unlinked<T>(is_linked: bool, response: impl Future<Output = Option<T>>) -> Option<T> {
    if is_linked {
        return response.await;
    }
    tokio::time::timeout(UNRESPONSIVE_PEER_WAIT_MAX, response).await.ok().flatten()
}

impl ReplicationContext {
    /// Fetches one record from `replica`. Returns the version of the newest layout (assignment of partitions
    /// to nodes) that the replica knows, and the record. Returns `None` if the fetch fails.
    pub(super) async fn fetch_single_record(
        &self,
        replica: ReplicaId,
        key: Key,
    ) -> Option<(u64, Vec<PeerRecord>)> {
        let keys = [key];
        let fetched = async { self.fetch_from_replica(replica, &keys, FetchScope::State).await.ok() };
        timeout_if_unlinked(self.linked_peers().contains(&replica), fetched).await
    }
}

#[deprecated(note = "renamed to `timeout_if_unlinked`")]
#[doc(hidden)]
pub async fn unless_silent<T>(is_linked: bool, response: impl Future<Output = Option<T>>) -> Option<T> {
    timeout_if_unlinked(is_linked, response).await
}

impl Replication {
    #[deprecated(note = "renamed to `suspicion_timeout`")]
    #[doc(hidden)]
    pub fn patience(&self, replica: ReplicaId) -> Duration {
        self.suspicion_timeout(replica)
    }
}

#[deprecated(note = "renamed to `wait_for_confirmations`")]
#[doc(hidden)]
pub async fn wait_acks(
    acks: &ConfirmationTracker,
    membership: &MembershipWatch,
    (partition, dot): (Partition, Dot),
    level: Consistency,
    timeout: Duration,
    linked: impl Fn() -> Vec<ReplicaId>,
) -> Result<(), AckShortfall> {
    wait_for_confirmations(acks, membership, (partition, dot), level, timeout, linked).await
}

impl Replication {
    #[deprecated(note = "renamed to `wait_for_confirmations`")]
    #[doc(hidden)]
    pub async fn wait_acks(
        &self,
        partition: Partition,
        dot: Dot,
        level: Consistency,
        timeout: Duration,
    ) -> Result<(), AckShortfall> {
        self.wait_for_confirmations(partition, dot, level, timeout).await
    }
}
