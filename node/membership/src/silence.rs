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

use super::core::Core;
use super::start::tell;
use super::{Candidate, Lineage, MembershipError, NodeState, Refusal, join};

/// The interval between removal checks, as a multiple of the maximum election timeout.
const ELECTIONS: u32 = 4;

impl Core {
    /// Records the current time as the last contact with a Raft leader.
    pub(super) fn hear_leader(&self) {
        *self.leader_heard.lock() = self.env.clock.monotonic();
    }

    fn is_led(&self, silence: Duration) -> bool {
        self.env.clock.monotonic().saturating_sub(*self.leader_heard.lock()) < silence
    }

    /// Returns the addresses of removed nodes, except those that a current member uses. Returns no addresses
    /// unless the cluster has been through a majority recovery.
    fn given_up(&self) -> Vec<String> {
        let view = self.view.borrow();
        if Lineage::of_epoch(view.epoch) == Lineage::default() {
            return Vec::new();
        }
        let (removed, living): (Vec<_>, Vec<_>) =
            view.nodes.values().partition(|node| node.state == NodeState::Removed);
        let taken: BTreeSet<&String> = living.iter().map(|node| &node.address).collect();
        removed.iter().map(|node| &node.address).filter(|address| !taken.contains(address)).cloned().collect()
    }
}

/// Runs the periodic removal check until this node is found to be removed or shuts down.
pub(super) async fn run(core: Arc<Core>, candidate: Candidate) {
    let silence = Duration::from_millis(core.config.election_timeout_ms_max) * ELECTIONS;
    loop {
        tokio::time::sleep(silence).await;
        // A join request doubles as the check: it is idempotent for a member, and is rejected for a removed
        // node.
        let asked = if core.raft.metrics().borrow().state.is_leader() {
            join::ask_each(&core.given_up(), &candidate, &core.peers).await.map(drop)
        } else if core.is_led(silence) {
            continue;
        } else {
            tell(&core, &candidate).await.map(drop)
        };
        if let Err(MembershipError::Refused(Refusal::Removed { replica })) = asked {
            core.verdict.send_replace(Some(MembershipError::Removed { replica }));
            return;
        }
    }
}
