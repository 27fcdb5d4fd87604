//! Probes a linked peer to check that it responds to this node's requests.
//!
//! An open link does not prove that. The peer may have dialed the link from a new address that this node
//! cannot resolve yet. The peer may also be frozen, which closes the link only after several seconds. A write
//! that is forwarded to such a peer cannot be retried elsewhere, because it may still be applied. The peer
//! must therefore respond to an empty fetch first.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use sojourn_membership::Node;
use sojourn_model::session::ReplicaId;
use tokio_util::sync::CancellationToken;

use super::dial::expected_certificate_identity;
use super::{Replication, ReplicationContext};
use crate::core::{CoreInput, Event};
use crate::fetch::{FetchError, FetchScope};
use crate::in_sync::Input;
use crate::reachability::UNRESPONSIVE_PEER_WAIT_MAX;

/// Before forwarding a request to a peer in the same region, this node probes the peer if it has been silent
/// for longer than this. So if a peer freezes, only the writes forwarded within this time can hang.
const SAME_REGION_PEER_SILENCE_THRESHOLD: Duration = Duration::from_millis(20);

/// The initial backoff between health checks of a peer. It is short because a starting peer connects just
/// before it accepts requests, so an early failure soon clears.
const INITIAL_PROBE_RETRY_DELAY: Duration = Duration::from_millis(10);

/// How often a node checks that it can dial its neighbors, while it has Redis commands to forward.
const NEIGHBOR_PROBE_INTERVAL: Duration = Duration::from_millis(200);
const IDLE_NEIGHBOR_PROBE_INTERVAL: Duration = Duration::from_millis(700);

/// The state of an in-progress health check, which tests whether a connected peer responds to requests.
#[derive(Clone)]
pub(crate) struct PeerHealthProbe {
    /// The monotonic time since which this node has been waiting for a response from the peer.
    awaiting_response_since: Duration,
    pub(super) has_failed_attempt: bool,
    success_signal: CancellationToken,
}

impl Replication {
    /// Returns whether `peer` has an open link and is responding. If the peer has been silent, sends it a
    /// health check and waits at most [`Self::failure_suspicion_timeout`] for the response.
    pub async fn is_responsive(&self, peer: ReplicaId) -> bool {
        let shared = &self.context;
        let now = shared.env.clock.monotonic();
        {
            let state = shared.state.lock();
            let Some(link) = state.links.get(&peer) else { return false };
            // A probe would double the latency of a cross-region request, so probe such a peer only after a
            // missed heartbeat.
            let silence_max = match state.core.topology().is_peer_in_same_region(peer) {
                true => SAME_REGION_PEER_SILENCE_THRESHOLD,
                false => Duration::from_millis(shared.config.heartbeat_ms) + UNRESPONSIVE_PEER_WAIT_MAX,
            };
            let last_seen_at =
                link.last_response_at.max(state.core.last_message_at(peer).unwrap_or_default());
            if link.active_probe.is_none() && now.saturating_sub(last_seen_at) <= silence_max {
                return true;
            }
        }
        let Some(probe) = shared.get_or_start_probe(peer, now) else { return false };
        // The timeout runs from the start of the probe, so later requests do not each wait for the full time.
        let time_left =
            (probe.awaiting_response_since + self.failure_suspicion_timeout(peer)).saturating_sub(now);
        tokio::time::timeout(time_left, probe.success_signal.cancelled()).await.is_ok()
    }

    /// Marks `peer` as possibly down until it passes a health check. Call this after the peer has left a
    /// request unanswered for [`Self::failure_suspicion_timeout`].
    pub fn mark_suspected_down(&self, peer: ReplicaId) {
        // Backdate the probe, so that the peer counts as suspect immediately.
        let since = self.context.env.clock.monotonic().saturating_sub(self.failure_suspicion_timeout(peer));
        self.context.get_or_start_probe(peer, since);
    }

    /// Returns whether `peer` has failed to respond for longer than [`Self::failure_suspicion_timeout`].
    pub fn is_suspected_down(&self, peer: ReplicaId) -> bool {
        let since = self
            .context
            .state
            .lock()
            .links
            .get(&peer)
            .and_then(|link| Some(link.active_probe.as_ref()?.awaiting_response_since));
        since.is_some_and(|since| {
            self.context.env.clock.monotonic() >= since + self.failure_suspicion_timeout(peer)
        })
    }
}

impl ReplicationContext {
    /// Starts the neighbors' probes that are due. Returns how long each running probe has waited, or
    /// `Duration::MAX` if it has failed.
    pub(super) fn probe_neighbors(self: &Arc<Self>, now: Duration) -> BTreeMap<ReplicaId, Duration> {
        let mut delays = BTreeMap::new();
        let mut due = Vec::new();
        {
            let state = self.state.lock();
            let in_sync = state.core.in_sync();
            for (id, link) in in_sync.neighbors().filter_map(|id| Some((id, state.links.get(&id)?))) {
                let is_urgent = in_sync.is_busy() || in_sync.suspects_member(id);
                let interval = if is_urgent { NEIGHBOR_PROBE_INTERVAL } else { IDLE_NEIGHBOR_PROBE_INTERVAL };
                if let Some(probe) = &link.active_probe {
                    let waited = now.saturating_sub(probe.awaiting_response_since);
                    delays.insert(id, if probe.has_failed_attempt { Duration::MAX } else { waited });
                } else if link.identity.dialer == id && now >= link.last_response_at + interval {
                    // A link that this node dialed needs no probe, because requests share its connection.
                    due.push(id);
                }
            }
        }
        for id in due {
            self.get_or_start_probe(id, now);
        }
        delays
    }

    /// Records the current time as the last time at which `peer` responded.
    pub(crate) fn record_peer_responded(&self, peer: ReplicaId) {
        let now = self.env.clock.monotonic();
        if let Some(link) = self.state.lock().links.get_mut(&peer) {
            link.last_response_at = now;
        }
    }

    /// Returns whether a request to `peer` may succeed: the peer has an open link, and is not currently
    /// failing a health check.
    pub(crate) fn is_reachable(&self, peer: ReplicaId) -> bool {
        let state = self.state.lock();
        state
            .links
            .get(&peer)
            .is_some_and(|link| link.active_probe.as_ref().is_none_or(|probe| !probe.has_failed_attempt))
    }

    /// Drops the cached connection to `node` and closes the request streams to it. A connection from before a
    /// network partition, and its streams, can appear open long after the partition heals.
    pub(super) fn reset_connection(&self, node: &Node) {
        self.peer_channels.forget(&node.address, &expected_certificate_identity(node));
        // Probes check only the cached connection, so nothing would notice that a stream on the old one is dead.
        self.forwarded_request_streams.close_stream(node.replica);
        self.write_claim_streams.close_stream(node.replica);
        self.redis_key_request_streams.close_stream(node.replica);
    }

    /// Returns the in-progress health check of `peer`, or starts a new one. Returns `None` if the peer has no
    /// open link.
    pub(crate) fn get_or_start_probe(
        self: &Arc<Self>,
        peer: ReplicaId,
        awaiting_response_since: Duration,
    ) -> Option<PeerHealthProbe> {
        let mut state = self.state.lock();
        let link = state.links.get_mut(&peer)?;
        if link.active_probe.is_none() {
            link.active_probe = Some(PeerHealthProbe {
                awaiting_response_since,
                has_failed_attempt: false,
                success_signal: CancellationToken::new(),
            });
            let probing = link
                .close_token
                .clone()
                .run_until_cancelled_owned(self.clone().probe_peer_until_it_responds(peer, link.id));
            self.spawn("replication.probe", async move {
                probing.await;
            });
        }
        link.active_probe.clone()
    }

    async fn probe_once(self: &Arc<Self>, peer: ReplicaId) -> Result<(), FetchError> {
        let response = self.send_fetch_request(peer, &[], FetchScope::State).await?;
        if response.caller_is_excluded && !sojourn_model::injected_bug!(ProbeHidesEviction) {
            self.handle_input(CoreInput::InSync(Input::MajorityElsewhere));
        }
        Ok(())
    }

    /// Checks the health of `peer` by sending it fetch requests without keys, with exponential backoff, until
    /// one succeeds.
    async fn probe_peer_until_it_responds(self: Arc<Self>, peer: ReplicaId, link_id: u64) {
        let mut retry_delay = INITIAL_PROBE_RETRY_DELAY;
        while let Err(error) = self.probe_once(peer).await {
            sojourn_base::debug!(%peer, %error, "a connected peer is not responding to requests");
            // Compare the link IDs, because a newer link to the peer has its own probe.
            if let Some(open) = self.state.lock().links.get_mut(&peer).filter(|open| open.id == link_id) {
                open.active_probe.iter_mut().for_each(|probe| probe.has_failed_attempt = true);
            }
            if let (FetchError::Slow(_), Some(node)) = (error, self.find_member(peer)) {
                self.reset_connection(&node);
            }
            tokio::time::sleep(retry_delay).await;
            retry_delay = (retry_delay * 2).min(Duration::from_millis(self.config.reconnect_ms_max));
        }
        self.record_peer_responded(peer);
        let probe = self
            .state
            .lock()
            .links
            .get_mut(&peer)
            .filter(|open| open.id == link_id)
            .and_then(|open| open.active_probe.take());
        probe.iter().for_each(|probe| probe.success_signal.cancel());
        self.handle_event(Event::OutboundConnectivityChanged { peer, link_id, is_dialable: true });
    }
}
