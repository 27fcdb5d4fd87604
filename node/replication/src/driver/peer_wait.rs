//! Runs a node's wait for its peers after a start. The rules are in `core/readiness/peer_wait.rs`.

use std::time::Duration;

use sojourn_model::session::ReplicaId;

use super::{Replication, ReplicationContext, ReplicationDriverState};
use crate::core::{AwaitedPeers, PeerWaitStatus};

impl Replication {
    /// Returns the running peers that have not dialed this node since it started, or that it has not caught
    /// up with. Once the result is empty, it stays empty.
    #[must_use]
    pub fn awaited_peers(&self) -> AwaitedPeers {
        let now = self.context.env.clock.monotonic();
        self.context.state.lock().advance_peer_wait(now)
    }
}

impl ReplicationContext {
    /// Records that `peer` has reached this node at its advertised address. Every peer tries: it either dials
    /// the link, or probes this node with a fetch.
    pub(super) fn record_dial_from(&self, peer: ReplicaId) {
        if let Some(wait) = &mut self.state.lock().peer_wait {
            wait.record_dial(peer);
        }
    }
}

impl ReplicationDriverState {
    /// Ends the wait if it is complete or has timed out, and otherwise returns the awaited peers.
    pub(super) fn advance_peer_wait(&mut self, now: Duration) -> AwaitedPeers {
        match self.peer_wait.as_ref().map(|wait| wait.check(&self.core, now)) {
            Some(PeerWaitStatus::Waiting(awaited)) => return awaited,
            Some(PeerWaitStatus::TimedOut(awaited)) => {
                for (peer, reason) in awaited {
                    sojourn_base::warn!(%peer, ?reason, "timed out waiting for a peer after startup");
                }
            }
            Some(PeerWaitStatus::Complete) | None => {}
        }
        self.peer_wait = None;
        AwaitedPeers::new()
    }
}
