//! The state that all membership tasks share, and the logic for proposing changes.

use std::sync::Arc;
use std::time::Duration;

use openraft::error::{ClientWriteError, RaftError};
use parking_lot::Mutex;
use sojourn_base::env::Environment;
use sojourn_model::session::ReplicaId;
use tokio::sync::watch;

use super::addresses::Meeting;
use super::disk::Disk;
use super::introductions::Introductions;
use super::log_store::LogStore;
use super::peers::{Peers, is_passing};
use super::publish::Verdict;
use super::raft_types::{Raft, RaftPeer, replica_of};
use super::{
    Change, ChangeOutcome, ClusterState, LocalNode, Membership, MembershipConfig, MembershipError,
    MembershipWatch, NodeState,
};

/// The state that the membership's background tasks and gRPC service share.
pub(super) struct Core {
    pub(super) raft: Raft,
    pub(super) replica: ReplicaId,
    pub(super) local: LocalNode,
    pub(super) config: MembershipConfig,
    pub(super) peers: Peers,
    pub(super) meeting: Meeting,
    pub(super) view: MembershipWatch,
    /// The committed cluster state, as far as this node has applied the Raft log.
    pub(super) states: watch::Receiver<Arc<ClusterState>>,
    pub(super) verdict: Arc<Verdict>,
    pub(super) env: Environment,
    pub(super) disk: Disk,
    pub(super) log: LogStore,
    pub(super) introductions: Introductions,
    /// The monotonic time at which this node last received a request from a Raft leader.
    pub(super) leader_heard: Mutex<Duration>,
    /// The monotonic time until which this node stays out of elections. See the `abstention` module.
    pub(super) abstains_until: Mutex<Duration>,
}

/// The result of submitting a change to the local Raft instance.
enum Route {
    Committed(ChangeOutcome),
    Leader(RaftPeer),
}

impl Core {
    /// Commits a change, forwarding it to the leader if necessary. Retries transient errors until `timeout`
    /// expires.
    pub(super) async fn propose_within(
        &self,
        timeout: Duration,
        change: &Change,
    ) -> Result<ChangeOutcome, MembershipError> {
        let deadline = self.env.clock.monotonic() + timeout;
        let mut pause = Backoff::new(&self.config);
        loop {
            let left = deadline.saturating_sub(self.env.clock.monotonic());
            match self.propose_once(change, left).await {
                Err(error) if is_passing(&error) => {
                    let next = pause.next(&self.env);
                    if self.env.clock.monotonic() + next >= deadline {
                        return Err(error);
                    }
                    tokio::time::sleep(next).await;
                }
                settled => return settled,
            }
        }
    }

    /// Returns whether the node's cluster key allows it to be part of the layout. Only joining nodes are
    /// checked.
    ///
    /// A joining node passes once it has exchanged announcements with this node, unless its key is known to
    /// be wrong. The check is needed because the node may have joined through an earlier release that does
    /// not compare keys.
    pub(super) fn may_take_part(&self, view: &Membership, replica: ReplicaId) -> bool {
        let is_joining = view.nodes.get(&replica).is_some_and(|node| node.state == NodeState::Joining);
        !is_joining || self.meeting.has_met(replica) && view.foreign_key(replica).is_none()
    }

    async fn propose_once(
        &self,
        change: &Change,
        timeout: Duration,
    ) -> Result<ChangeOutcome, MembershipError> {
        match self.propose_here(change, timeout).await? {
            Route::Committed(outcome) => Ok(outcome),
            Route::Leader(peer) => {
                self.peers.propose(&peer.address, peer.expectation(), change, timeout).await
            }
        }
    }

    /// Commits a change if this node is the leader. Unlike `propose_within`, this never forwards or retries
    /// the change.
    pub(super) async fn propose_as_leader(&self, change: &Change) -> Result<ChangeOutcome, MembershipError> {
        let timeout = Duration::from_millis(self.config.call_timeout_ms);
        match self.propose_here(change, timeout).await? {
            Route::Committed(outcome) => Ok(outcome),
            Route::Leader(_) => Err(no_leader("the contacted node is no longer the Raft leader")),
        }
    }

    async fn propose_here(&self, change: &Change, timeout: Duration) -> Result<Route, MembershipError> {
        let view = self.view.borrow().clone();
        let mut change = change.settled(&view.nodes);
        super::zones::withhold(&mut change, &view.nodes, &self.meeting.book.borrow());
        let write = tokio::time::timeout(timeout, self.raft.client_write(change));
        match write.await {
            Err(_) => Err(no_leader("a majority of the Raft voters is unreachable")),
            Ok(Ok(written)) => Ok(Route::Committed(written.data)),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
                let leader = forward.leader_id.map(replica_of);
                let peer = |id| self.view.borrow().nodes.get(&id).map(RaftPeer::of);
                let known = leader.and_then(peer);
                // Prefer the leader's address from the view, because Raft only knows the address with which a
                // node was added. Never forward a change to this node itself.
                let peer = known.or(forward.leader_node).filter(|_| leader != Some(self.replica));
                peer.map(Route::Leader).ok_or_else(|| no_leader("a leader election is in progress"))
            }
            Ok(Err(RaftError::APIError(other))) => Err(no_leader(&other.to_string())),
            Ok(Err(RaftError::Fatal(fatal))) => Err(MembershipError::Stopped { detail: fatal.to_string() }),
        }
    }
}

fn no_leader(detail: &str) -> MembershipError {
    MembershipError::NoLeader { detail: detail.to_owned() }
}

/// Exponential backoff with jitter, so that nodes that start together do not retry together.
pub(super) struct Backoff {
    pause_ms: u64,
    pause_ms_max: u64,
}

impl Backoff {
    pub(super) fn new(config: &MembershipConfig) -> Self {
        Self { pause_ms: config.retry_pause_ms_max.min(20), pause_ms_max: config.retry_pause_ms_max }
    }

    pub(super) fn next(&mut self, env: &Environment) -> Duration {
        use sojourn_base::env::Rng;
        let pause_ms = env.rng.with(|rng| rng.random_range(self.pause_ms / 2..=self.pause_ms));
        self.pause_ms = (self.pause_ms * 2).min(self.pause_ms_max);
        Duration::from_millis(pause_ms)
    }
}
