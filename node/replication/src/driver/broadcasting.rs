//! Sends queued pub/sub broadcasts to the other nodes, and delivers theirs.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use sojourn_model::session::ReplicaId;
use sojourn_proto::replication::v1 as pb;
use tokio::sync::broadcast;
use tonic::Code;

use super::redis_peers::{REQUEST_TIMEOUT, Receipt};
use super::{Replication, ReplicationContext};
use crate::broadcast::{ChannelKind, PeerQueue, PubSubBroadcast, QueuedBroadcast};

/// A node of an earlier release drops messages if it receives thousands in one request.
const MESSAGES_PER_LEGACY_REQUEST_MAX: usize = 256;

impl Replication {
    /// Queues a broadcast for all connected peers, which receive broadcasts in order. If a peer's queue is full,
    /// its oldest messages are dropped.
    pub fn broadcast(&self, broadcast: PubSubBroadcast) {
        self.broadcast_with_receipts(broadcast, ChannelKind::Plain, &[]);
    }

    /// Unstable. Like [`Self::broadcast`]. Returns a receipt for each of the `awaited` peers that is responding.
    #[doc(hidden)]
    pub fn broadcast_with_receipts(
        &self,
        broadcast: PubSubBroadcast,
        kind: ChannelKind,
        awaited: &[ReplicaId],
    ) -> Vec<Receipt> {
        let is_sharded = kind == ChannelKind::Shard;
        let message = match broadcast {
            PubSubBroadcast::Message { namespace, channel, message } => {
                Some(Arc::new(pb::PublishedMessage { channel, message, namespace, is_sharded }))
            }
            PubSubBroadcast::Listening => None,
        };
        let queues = &self.context.broadcast_queues;
        let mut receipts = Vec::new();
        for (&peer, queue) in queues.outgoing.lock().iter_mut() {
            queue.must_announce_subscribers |= message.is_none();
            let dropped = message.as_ref().map_or(0, |message| queue.push(message.clone()));
            queue.wake_sender.notify_one();
            if awaited.contains(&peer) && queue.is_responsive() {
                let progress = queue.finished_position.subscribe();
                receipts.push(Receipt { peer, progress, position: queue.last_position });
            }
            if dropped > 0 {
                let earlier = queues.overflow_count.fetch_add(dropped, Ordering::Relaxed);
                let total = earlier + dropped;
                if total.checked_ilog2() > earlier.checked_ilog2() {
                    sojourn_base::warn!(%peer, total, "dropped pub/sub messages because a peer is too far behind");
                }
            }
        }
        receipts
    }

    /// Unstable. Returns whether the queue of a responding peer is over half full, so that senders that can wait
    /// should.
    #[doc(hidden)]
    #[must_use]
    pub fn has_broadcast_backlog(&self) -> bool {
        self.context.broadcast_queues.outgoing.lock().values().any(PeerQueue::has_backlog)
    }

    /// Subscribes to the broadcasts that other nodes send.
    #[must_use]
    pub fn subscribe_to_broadcasts(&self) -> broadcast::Receiver<QueuedBroadcast> {
        self.context.broadcast_queues.incoming.subscribe()
    }
}

impl ReplicationContext {
    /// Sends the broadcasts for `peer`, until it is removed or this node stops.
    pub(super) async fn send_broadcasts(self: Arc<Self>, peer: ReplicaId) {
        let queues = &self.broadcast_queues.outgoing;
        let wake = queues.lock().entry(peer).or_default().wake_sender.clone();
        let send = async {
            while self.find_member(peer).is_some() {
                let next = queues.lock().get_mut(&peer).and_then(PeerQueue::take_request);
                let Some((request, position)) = next else {
                    wake.notified().await;
                    continue;
                };
                let has_failed =
                    self.has_open_link(peer) && self.send_messages(peer, request).await.is_none();
                if has_failed {
                    sojourn_base::debug!(%peer, "cannot deliver pub/sub messages to a peer");
                }
                queues.lock().entry(peer).or_default().finish_request(position, has_failed);
            }
        };
        self.shutdown_token.run_until_cancelled(send).await;
        queues.lock().remove(&peer);
    }

    async fn send_messages(&self, peer: ReplicaId, request: pb::PublishRequest) -> Option<()> {
        if let Some(mut client) = self.redis_peer_client(peer) {
            match tokio::time::timeout(REQUEST_TIMEOUT, client.publish(request.clone())).await.ok()? {
                Err(status) if status.code() == Code::Unimplemented => {}
                response => return response.ok().map(drop),
            }
        }
        self.send_legacy_messages(peer, request).await
    }

    /// Earlier releases have no shard channels.
    async fn send_legacy_messages(&self, peer: ReplicaId, request: pb::PublishRequest) -> Option<()> {
        let mut client = self.replication_client(&self.find_member(peer)?);
        let mut is_listening = request.is_listening;
        let mut remaining = request.messages.into_iter().filter(|message| !message.is_sharded);
        loop {
            let mut messages = Vec::new();
            for published in remaining.by_ref().take(MESSAGES_PER_LEGACY_REQUEST_MAX) {
                let pb::PublishedMessage { channel, message, namespace, .. } = published;
                messages.push(pb::ChannelMessage { channel, message, namespace });
            }
            if messages.is_empty() && !is_listening {
                return Some(());
            }
            let request =
                pb::BroadcastRequest { caller: Some(self.caller_identity()), messages, is_listening };
            tokio::time::timeout(REQUEST_TIMEOUT, client.broadcast(request)).await.ok()?.ok()?;
            is_listening = false;
        }
    }

    /// Delivers before the peer gets its response, so that the peer cannot send faster than this node delivers.
    pub(super) async fn deliver_broadcasts(&self, request: pb::PublishRequest) {
        let handler = self.redis_peer_handler();
        let deliver = |broadcast: PubSubBroadcast, kind: ChannelKind| {
            if kind == ChannelKind::Plain {
                self.broadcast_queues.queue_incoming(&broadcast);
            }
            if let Some(handler) = &handler {
                handler.handle_broadcast(broadcast, kind);
            }
        };
        for pb::PublishedMessage { channel, message, namespace, is_sharded } in request.messages {
            let kind = if is_sharded { ChannelKind::Shard } else { ChannelKind::Plain };
            deliver(PubSubBroadcast::Message { namespace, channel, message }, kind);
            tokio::task::consume_budget().await;
        }
        if request.is_listening {
            deliver(PubSubBroadcast::Listening, ChannelKind::Plain);
        }
    }

    pub(super) async fn deliver_legacy_broadcasts(&self, request: pb::BroadcastRequest) {
        let convert = |pb::ChannelMessage { channel, message, namespace }| pb::PublishedMessage {
            channel,
            message,
            namespace,
            is_sharded: false,
        };
        let messages = request.messages.into_iter().map(convert).collect();
        self.deliver_broadcasts(pb::PublishRequest { messages, is_listening: request.is_listening }).await;
    }
}
