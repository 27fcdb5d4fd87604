//! Periodically checks whether this node was removed without being notified.
//!
//! A node that has no contact with a leader may have been removed while it was unreachable. The leader tries
//! to notify a removed node only for a limited time, and other nodes do not dial it, so the node must ask.
//!
//! After a majority recovery, the leader also contacts the removed nodes. If those nodes ran a recovery of
//! their own, one of the two sides must stop (see [`super::state::RecoveryGeneration`]).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::announce::try_register_local_node;
use super::core::MembershipCore;
use super::{ChangeRejection, JoinCandidate, MembershipError, NodeState, RecoveryGeneration, join};

/// How often a node checks whether it was removed from the cluster without being notified, as a multiple of
/// the maximum Raft election timeout.
const CHECK_INTERVAL_IN_ELECTION_TIMEOUTS: u32 = 4;

impl MembershipCore {
    /// Records the current time as the last contact with a Raft leader.
    pub(super) fn record_leader_contact(&self) {
        *self.last_leader_contact_at.lock() = self.env.clock.monotonic();
    }

    fn has_recent_leader_contact(&self, window: Duration) -> bool {
        self.env.clock.monotonic().saturating_sub(*self.last_leader_contact_at.lock()) < window
    }

    /// Returns the addresses at which removed nodes may still be running as a separate cluster. That is
    /// possible only after a recovery from a lost Raft majority, so the list is otherwise empty. Addresses
    /// that a current member now uses are omitted.
    fn removed_node_addresses(&self) -> Vec<String> {
        let view = self.membership_watch.borrow();
        if RecoveryGeneration::from_epoch(view.epoch) == RecoveryGeneration::default() {
            return Vec::new();
        }
        let (removed, members): (Vec<_>, Vec<_>) =
            view.nodes.values().partition(|node| node.state == NodeState::Removed);
        let in_use: BTreeSet<&String> = members.iter().map(|node| &node.address).collect();
        removed
            .iter()
            .map(|node| &node.address)
            .filter(|address| !in_use.contains(address))
            .cloned()
            .collect()
    }
}

/// Periodically asks other nodes whether this node was removed from the cluster, or its certificate was
/// revoked, and stops the node if so. Runs until then, or until the node shuts down.
pub(super) async fn watch_for_local_node_removal(core: Arc<MembershipCore>, candidate: JoinCandidate) {
    let check_interval =
        Duration::from_millis(core.config.election_timeout_ms_max) * CHECK_INTERVAL_IN_ELECTION_TIMEOUTS;
    loop {
        tokio::time::sleep(check_interval).await;
        // A join request doubles as the check: it is idempotent for a member, and is rejected for a removed
        // node.
        let outcome = if core.raft.metrics().borrow().state.is_leader() {
            join::try_join_once(&core.removed_node_addresses(), &candidate, &core.peer_clients)
                .await
                .map(drop)
        } else if core.has_recent_leader_contact(check_interval) {
            continue;
        } else {
            try_register_local_node(&core, &candidate).await.map(drop)
        };
        let error = match outcome {
            Err(MembershipError::Refused(ChangeRejection::Removed { replica })) => {
                MembershipError::Removed { replica }
            }
            Err(error) if error.is_own_certificate_revoked() => error,
            _ => continue,
        };
        core.fatal_error_sender.send_replace(Some(error));
        return;
    }
}
