//! Decides when a restarted node is back in the cluster, so that a rolling restart may stop the next node.
//!
//! A node serves once its region has admitted it. Other regions may still be unable to dial it, for example
//! because DNS returns its previous address, and then cannot forward requests to it. The wait ends when every
//! running peer has dialed this node and this node has caught up with each of them. It never starts again.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use sojourn_model::session::ReplicaId;

use super::REPLICATION_LAG_WHILE_SERVING_MAX;
use super::backlog::CatchUpBacklog;
use crate::core::{Peer, ReplicationCore, startup_connect_timeout};

/// The longest time after its start that a node waits for its peers. Without a limit, one peer that can never
/// dial this node would block every rolling restart.
const PEER_WAIT_MAX: Duration = Duration::from_secs(5 * 60);

/// Why a node that has just started is still waiting for a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerWaitReason {
    /// The peer has no link to this node, but is not considered down yet.
    NotConnected,
    /// The peer is running, but no connection that it opened has reached this node.
    HasNotDialed,
    /// This node has not received the writes that the peer has.
    NotCaughtUp,
}

/// The peers that a node is waiting for, each with the reason.
pub type AwaitedPeers = BTreeMap<ReplicaId, PeerWaitReason>;

/// A node's wait for its peers after a start.
pub(crate) struct PeerWait {
    deadline: Duration,
    peers_that_dialed: BTreeSet<ReplicaId>,
}

/// The result of [`PeerWait::check`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum PeerWaitStatus {
    Waiting(AwaitedPeers),
    Complete,
    TimedOut(AwaitedPeers),
}

impl PeerWait {
    pub(crate) fn new(now: Duration) -> Self {
        Self { deadline: now + PEER_WAIT_MAX, peers_that_dialed: BTreeSet::new() }
    }

    /// Records that a request from `peer` has arrived on a connection that the peer opened.
    pub(crate) fn record_dial(&mut self, peer: ReplicaId) {
        self.peers_that_dialed.insert(peer);
    }

    pub(crate) fn check(&self, core: &ReplicationCore, now: Duration) -> PeerWaitStatus {
        let with_reason = |(id, peer): (&ReplicaId, &Peer)| Some((*id, self.reason(core, *id, peer, now)?));
        let awaited: AwaitedPeers = core.peers.iter().filter_map(with_reason).collect();
        if awaited.is_empty() {
            PeerWaitStatus::Complete
        } else if now >= self.deadline {
            PeerWaitStatus::TimedOut(awaited)
        } else {
            PeerWaitStatus::Waiting(awaited)
        }
    }

    fn reason(
        &self,
        core: &ReplicationCore,
        id: ReplicaId,
        peer: &Peer,
        now: Duration,
    ) -> Option<PeerWaitReason> {
        let Some(link) = &peer.link else {
            let is_down = now >= peer.disconnected_since + startup_connect_timeout(&core.config);
            return (!is_down).then_some(PeerWaitReason::NotConnected);
        };
        if !self.peers_that_dialed.contains(&id) {
            return Some(PeerWaitReason::HasNotDialed);
        }
        // Under constant writes, some are always in flight. Only older ones mean that this node is behind.
        let is_behind = |backlog: &CatchUpBacklog| {
            backlog.must_be_cleared_before_serving()
                || backlog.current_catch_up_target.oldest_missing_write_time
                    + REPLICATION_LAG_WHILE_SERVING_MAX
                    < now
        };
        let is_caught_up = (link.has_received_version_vectors || peer.shared_partitions.is_empty())
            && !core.readiness.missing_entries_by_peer.get(&id).is_some_and(is_behind);
        (!is_caught_up).then_some(PeerWaitReason::NotCaughtUp)
    }
}
