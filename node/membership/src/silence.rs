//! Nodes that nobody tells of their removal ask.
//!
//! One that no leader speaks to may have been removed while it could not be heard: the leader does
//! not tell a removed node for ever, and other nodes do not dial it. And a leader that has
//! replaced a lost majority asks those that it gave up: should they have done the same to it, one of
//! both sides must give way ([`super::state::Lineage`]).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::core::Core;
use super::start::tell;
use super::{Candidate, Lineage, MembershipError, NodeState, Refusal, join};

/// So many of the longest election time-outs without a word from a leader are a silence.
const ELECTIONS: u32 = 4;

impl Core {
    /// Takes note that a leader has spoken to this node.
    pub(super) fn hear_leader(&self) {
        *self.leader_heard.lock() = self.env.clock.monotonic();
    }

    fn is_led(&self, silence: Duration) -> bool {
        self.env.clock.monotonic().saturating_sub(*self.leader_heard.lock()) < silence
    }

    /// Where nodes were that are removed, unless another one is there now.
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

/// Runs until the node shuts down.
pub(super) async fn run(core: Arc<Core>, candidate: Candidate) {
    let silence = Duration::from_millis(core.config.election_timeout_ms_max) * ELECTIONS;
    loop {
        tokio::time::sleep(silence).await;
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
