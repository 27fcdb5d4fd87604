//! Sends queued pub/sub broadcasts to the other nodes.

use std::sync::Arc;
use std::time::Duration;

use sojourn_model::session::ReplicaId;
use sojourn_proto::replication::v1 as pb;
use tokio::sync::{broadcast, mpsc};

use super::{Replication, ReplicationContext};
use crate::broadcast::{
    BroadcastQueues, MESSAGES_PER_REQUEST_MAX, PubSubBroadcast, QueuedBroadcast, group_into_requests,
};

/// Timeout for sending one pub/sub broadcast request to a peer. Requests to a peer are sent one at a time,
/// which keeps the messages in order.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

impl Replication {
    /// Queues a broadcast for all connected peers, which receive broadcasts in order. Drops the broadcast if
    /// the queue is full.
    pub fn broadcast(&self, broadcast: PubSubBroadcast) {
        let BroadcastQueues { outgoing, outgoing_byte_budget, .. } = &self.context.broadcast_queues;
        if QueuedBroadcast::new(broadcast, outgoing_byte_budget)
            .is_none_or(|queued| outgoing.try_send(queued).is_err())
        {
            sojourn_base::debug!("dropped a broadcast message because the queue is full");
        }
    }

    /// Unstable. Returns whether the queue of [`Self::broadcast`] is over half full, so that senders that can wait should.
    #[doc(hidden)]
    #[must_use]
    pub fn has_broadcast_backlog(&self) -> bool {
        let outgoing = &self.context.broadcast_queues.outgoing;
        outgoing.capacity() < outgoing.max_capacity() / 2
    }

    /// Subscribes to the broadcasts that other nodes send.
    #[must_use]
    pub fn subscribe_to_broadcasts(&self) -> broadcast::Receiver<QueuedBroadcast> {
        self.context.broadcast_queues.incoming.subscribe()
    }
}

impl ReplicationContext {
    /// Sends queued broadcasts to all connected peers until replication shuts down.
    pub(super) async fn send_broadcasts(self: Arc<Self>, mut queue: mpsc::Receiver<QueuedBroadcast>) {
        let mut batch = Vec::new();
        while queue.recv_many(&mut batch, MESSAGES_PER_REQUEST_MAX).await > 0 {
            for mut request in group_into_requests(batch.iter().map(|queued| queued.broadcast.clone())) {
                request.caller = Some(self.caller_identity());
                let sends = self
                    .connected_peers()
                    .into_iter()
                    .map(|peer| self.send_broadcast_request(peer, request.clone()));
                futures::future::join_all(sends).await;
            }
            batch.clear();
        }
    }

    async fn send_broadcast_request(&self, peer: ReplicaId, request: pb::BroadcastRequest) {
        let Some(node) = self.find_member(peer) else { return };
        let mut client = self.replication_client(&node);
        let response = tokio::time::timeout(REQUEST_TIMEOUT, client.broadcast(request)).await;
        if !matches!(response, Ok(Ok(_))) {
            // Delivery is best effort, and a lost link is logged elsewhere.
            sojourn_base::debug!(%peer, "cannot deliver a broadcast message to a peer");
        }
    }
}
