//! Checks that this node can reach a linked peer with requests of its own.
//!
//! A link does not show that. The peer may have dialed it from a new address that this node cannot resolve yet, or the
//! peer may be frozen, which closes the link only after seconds. A write that is forwarded to such a peer cannot be
//! repeated elsewhere, because it may still be applied. So the peer must respond to an empty fetch first.

use std::sync::Arc;
use std::time::Duration;

use sojourn_membership::Node;
use sojourn_model::session::ReplicaId;
use tokio_util::sync::CancellationToken;

use super::dial::expectation;
use super::{Replication, Shared};
use crate::core::Event;
use crate::fetch::{FetchError, Wanted};
use crate::reach::SILENCE_MAX;

/// A neighbor that was heard more recently needs no probe. Only writes within this time after a freeze can hang.
const QUIET_MAX: Duration = Duration::from_millis(20);

/// A starting peer dials a moment before it serves, so the first retry is early.
const RETRY_MIN: Duration = Duration::from_millis(10);

/// A probe that has not succeeded yet.
#[derive(Clone)]
pub(crate) struct Probe {
    /// Since when the peer owes a response.
    since: Duration,
    pub(super) has_failed: bool,
    succeeded: CancellationToken,
}

impl Replication {
    /// Whether a linked peer responds now. Probes it if it has been quiet, and waits at most [`Self::patience`].
    pub async fn is_responsive(&self, peer: ReplicaId) -> bool {
        let shared = &self.shared;
        let now = shared.env.clock.monotonic();
        {
            let state = shared.state.lock();
            let Some(link) = state.links.get(&peer) else { return false };
            // A probe of another region would double the latency, so there only a missed heartbeat counts.
            let quiet_max = match state.core.topology().is_neighbor(peer) {
                true => QUIET_MAX,
                false => Duration::from_millis(shared.config.heartbeat_ms) + SILENCE_MAX,
            };
            let heard_at = link.responded_at.max(state.core.last_heard(peer).unwrap_or_default());
            if link.probe.is_none() && now.saturating_sub(heard_at) <= quiet_max {
                return true;
            }
        }
        let Some(probe) = shared.probe(peer, now) else { return false };
        let left = (probe.since + self.patience(peer)).saturating_sub(now);
        tokio::time::timeout(left, probe.succeeded.cancelled()).await.is_ok()
    }

    /// Notes that a peer has left a request unanswered for [`Self::patience`].
    pub fn suspect(&self, peer: ReplicaId) {
        let since = self.shared.env.clock.monotonic().saturating_sub(self.patience(peer));
        self.shared.probe(peer, since);
    }

    /// Whether a peer has owed a response for longer than [`Self::patience`].
    pub fn is_suspect(&self, peer: ReplicaId) -> bool {
        let since =
            self.shared.state.lock().links.get(&peer).and_then(|link| Some(link.probe.as_ref()?.since));
        since.is_some_and(|since| self.shared.env.clock.monotonic() >= since + self.patience(peer))
    }
}

impl Shared {
    /// Notes a response from a peer.
    pub(crate) fn note_response(&self, peer: ReplicaId) {
        let now = self.env.clock.monotonic();
        if let Some(link) = self.state.lock().links.get_mut(&peer) {
            link.responded_at = now;
        }
    }

    /// Whether a request to a peer has a chance: it is linked, and no probe has just failed.
    pub(crate) fn is_reachable(&self, peer: ReplicaId) -> bool {
        let state = self.state.lock();
        state.links.get(&peer).is_some_and(|link| link.probe.as_ref().is_none_or(|probe| !probe.has_failed))
    }

    /// A connection from before a network partition can look open long after the heal, and so can its streams.
    pub(super) fn forget_connection(&self, node: &Node) {
        self.channels.forget(&node.address, &expectation(node));
        self.forwards.close(node.replica);
        self.key_lanes.close(node.replica);
    }

    /// The running probe of a linked peer, or a new one.
    pub(crate) fn probe(self: &Arc<Self>, peer: ReplicaId, since: Duration) -> Option<Probe> {
        let mut state = self.state.lock();
        let link = state.links.get_mut(&peer)?;
        if link.probe.is_none() {
            link.probe = Some(Probe { since, has_failed: false, succeeded: CancellationToken::new() });
            let probing =
                link.closed.clone().run_until_cancelled_owned(self.clone().run_probe(peer, link.id));
            self.spawn("replication.probe", async move {
                probing.await;
            });
        }
        link.probe.clone()
    }

    async fn run_probe(self: Arc<Self>, peer: ReplicaId, link: u64) {
        let mut retry = RETRY_MIN;
        while let Err(error) = self.fetch_from(peer, &[], Wanted::State).await {
            sojourn_base::debug!(%peer, %error, "a connected peer is not responding to requests");
            if let Some(open) = self.state.lock().links.get_mut(&peer).filter(|open| open.id == link) {
                open.probe.iter_mut().for_each(|probe| probe.has_failed = true);
            }
            if let (FetchError::Slow(_), Some(node)) = (error, self.member(peer)) {
                self.forget_connection(&node);
            }
            tokio::time::sleep(retry).await;
            retry = (retry * 2).min(Duration::from_millis(self.config.reconnect_ms_max));
        }
        self.note_response(peer);
        let probe = self
            .state
            .lock()
            .links
            .get_mut(&peer)
            .filter(|open| open.id == link)
            .and_then(|open| open.probe.take());
        probe.iter().for_each(|probe| probe.succeeded.cancel());
        self.handle(Event::Dialable { peer, link, is_dialable: true });
    }
}
