//! Dials peers to open replication links. Both nodes of a pair dial when they have no link, because either of
//! them may have a new address.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use sojourn_base::env::Rng;
use sojourn_base::security::PeerIdentity;
use sojourn_base::transport::ExpectedPeerIdentity;
use sojourn_membership::{Node, NodeState};
use sojourn_model::session::ReplicaId;
use sojourn_proto::replication::v1::replication_service_client::ReplicationServiceClient;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::ReplicationContext;
use super::hello::{PeerRejection, check_hello, describe_peer};
use super::link::LinkCloseReason;
use crate::core::{Event, NEIGHBOR_TIMEOUT, Topology};

/// How long a link to another region must stay open for the reconnect backoff to be reset.
const LINK_UPTIME_TO_RESET_BACKOFF: Duration = Duration::from_secs(10);

impl ReplicationContext {
    /// Watches the membership. Passes each change to the core, and spawns the tasks of each new peer.
    pub(super) async fn watch_membership(self: Arc<Self>) {
        let mut membership = self.membership.clone();
        let mut dialed_peers = BTreeSet::new();
        loop {
            let current = membership.borrow_and_update().clone();
            self.handle_event(Event::Topology(Topology::new(self.local_origin, &current)));
            for node in current.nodes.values() {
                let should_dial =
                    node.replica != self.local_origin.replica && node.state != NodeState::Removed;
                if should_dial && dialed_peers.insert(node.replica) {
                    let shared = self.clone();
                    self.spawn("replication.dial", shared.maintain_link(node.replica));
                    self.spawn("replication.broadcast", self.clone().send_broadcasts(node.replica));
                }
            }
            if membership.changed().await.is_err() {
                return;
            }
        }
    }

    /// Keeps a link to `peer` open by redialing with exponential backoff, until the peer is removed or this
    /// node stops.
    async fn maintain_link(self: Arc<Self>, peer: ReplicaId) {
        let min_ms = self.config.reconnect_ms_min;
        let max_ms = self.config.reconnect_ms_max;
        let mut rng = self.env.rng.fork("replication.dial");
        let mut wait_ms = min_ms;
        while let Some(node) = self.find_member(peer) {
            let started_at = self.env.clock.monotonic();
            let end = tokio::select! {
                () = self.shutdown_token.cancelled() => return,
                end = self.dial_or_await_link(&node) => end,
            };
            // Neighbors that have no link for `NEIGHBOR_TIMEOUT` report each other as faulty. Reset the
            // backoff sooner for them, so that a single broken connection does not inherit the backoff of an
            // earlier outage.
            let is_neighbor = self
                .find_member(self.local_origin.replica)
                .is_some_and(|local_node| local_node.region == node.region);
            let stable_after = if is_neighbor { NEIGHBOR_TIMEOUT } else { LINK_UPTIME_TO_RESET_BACKOFF };
            if self.env.clock.monotonic().saturating_sub(started_at) >= stable_after {
                wait_ms = min_ms;
            }
            sojourn_base::debug!(peer = %peer, reason = %end, wait_ms, "no replication link to peer; will retry");
            // Wait for 50% to 100% of the backoff, so that nodes do not all reconnect at the same time.
            let jittered_ms = rng.random_range(wait_ms / 2..=wait_ms);
            tokio::select! {
                () = self.shutdown_token.cancelled() => return,
                () = tokio::time::sleep(Duration::from_millis(jittered_ms)) => {}
            }
            wait_ms = (wait_ms * 2).min(max_ms);
        }
    }

    /// Returns the membership entry of `peer`, or `None` if the peer is unknown or was removed.
    pub(crate) fn find_member(&self, peer: ReplicaId) -> Option<Node> {
        let membership = self.membership.borrow();
        membership.nodes.get(&peer).filter(|node| node.state != NodeState::Removed).cloned()
    }

    /// Returns a client for the replication service of `node`. The client connects on first use.
    pub(crate) fn replication_client(&self, node: &Node) -> ReplicationServiceClient<Channel> {
        ReplicationServiceClient::new(self.channel_to(node))
            .max_decoding_message_size(self.grpc_message_bytes_max())
    }

    pub(super) fn channel_to(&self, node: &Node) -> Channel {
        self.peer_channels.channel(&node.address, expected_certificate_identity(node))
    }

    /// Dials `node` and runs the link until it ends. If the peer has already dialed a link, waits for that
    /// link to end instead.
    async fn dial_or_await_link(self: &Arc<Self>, node: &Node) -> LinkCloseReason {
        let accepted = self.state.lock().links.get(&node.replica).map(|link| link.close_token.clone());
        match accepted {
            Some(closed) => closed.cancelled().await,
            None => return self.dial(node).await,
        }
        LinkCloseReason::ClosedLocally
    }

    /// Connects to `node`, exchanges `Hello` frames, and runs the link until it ends.
    async fn dial(self: &Arc<Self>, node: &Node) -> LinkCloseReason {
        let (mut pending_link, frames) = self.new_pending_link(node.replica, self.local_origin.replica);
        let mut client = self.replication_client(node);
        let opened = self.with_connect_timeout(async {
            let mut inbound = client.link(frames).await?.into_inner();
            let first = inbound.message().await?;
            Ok((inbound, first))
        });
        let (inbound, first) = match opened.await {
            Ok(opened) => opened,
            Err(status) => {
                // After a timeout, the cached connection may be dead without appearing closed. Use a new one
                // next time.
                if status.code() == Code::DeadlineExceeded {
                    self.reset_connection(node);
                }
                return status.into();
            }
        };
        // The channel has already checked that the server's certificate has this name and region.
        let identity = PeerIdentity::Node { name: node.name.clone(), region: node.region.clone() };
        let membership = self.membership.borrow().clone();
        pending_link.peer = describe_peer(first.as_ref());
        match check_hello(&membership, self.local_origin.replica, first, &identity) {
            Ok(peer) if peer.replica == node.replica => self.run_link(peer, pending_link, inbound).await,
            Ok(_) => Status::from(PeerRejection::Certificate(node.replica)).into(),
            Err(refusal) => Status::from(refusal).into(),
        }
    }

    /// Runs `work` with the `connect_timeout_ms` limit. Returns `DEADLINE_EXCEEDED` if the time runs out.
    pub(super) async fn with_connect_timeout<T>(
        &self,
        work: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let timeout_ms = self.config.connect_timeout_ms;
        tokio::time::timeout(Duration::from_millis(timeout_ms), work)
            .await
            .unwrap_or_else(|_| Err(Status::deadline_exceeded(format!("no response within {timeout_ms} ms"))))
    }
}

pub(super) fn expected_certificate_identity(node: &Node) -> ExpectedPeerIdentity {
    ExpectedPeerIdentity::Node { name: node.name.clone(), region: node.region.clone() }
}
