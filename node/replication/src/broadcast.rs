//! Best-effort broadcast of pub/sub messages to all nodes. Messages are not stored, so a node without an open
//! link misses them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sojourn_model::session::ReplicaId;
use sojourn_proto::replication::v1 as pb;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, broadcast, mpsc};

use super::driver::{Replication, ReplicationContext};

/// The maximum number of pub/sub messages in each of the two queues, outgoing and incoming. Messages are lost
/// when a queue overflows.
const QUEUED_MESSAGES_MAX: usize = 4_096;
/// The maximum size of each of the two pub/sub queues, outgoing and incoming, in bytes.
const QUEUED_BYTES_MAX: usize = 32 << 20;
/// Maximum number of messages in one broadcast request.
const MESSAGES_PER_REQUEST_MAX: usize = 256;
/// Timeout for one broadcast request to a peer. The next request waits until this one has finished, which
/// keeps messages in order.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// A pub/sub event that one node sends to all other nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Broadcast {
    /// A message published on a pub/sub channel.
    Message {
        /// The namespace that the message was published in, which determines who may receive it. Empty if the
        /// sender runs an older release.
        namespace: String,
        /// The name of the channel.
        channel: Bytes,
        /// The message payload.
        message: Bytes,
    },
    /// Announces that the sending node has pub/sub subscribers. The announcement expires unless it is
    /// repeated.
    Listening,
}

impl Broadcast {
    /// The maximum combined size of a message and its channel name, in bytes. It leaves space for framing
    /// within the 4 MiB that every node accepts in one gRPC message.
    pub const MESSAGE_BYTES_MAX: usize = 4_000_000;
}

/// A queued broadcast, which counts against its queue's byte limit until it is dropped.
#[derive(Clone)]
pub struct QueuedBroadcast {
    /// The message or announcement to deliver.
    pub broadcast: Broadcast,
    _byte_permit: Arc<OwnedSemaphorePermit>,
}

impl QueuedBroadcast {
    /// Wraps `broadcast` for queuing, and reserves its size from `byte_budget`. Returns `None` if too little
    /// of the budget is left.
    fn new(broadcast: Broadcast, byte_budget: &Arc<Semaphore>) -> Option<Self> {
        let bytes = match &broadcast {
            Broadcast::Message { channel, message, .. } => {
                u32::try_from(channel.len() + message.len()).ok()?
            }
            Broadcast::Listening => 0,
        };
        Some(Self {
            broadcast,
            _byte_permit: Arc::new(byte_budget.clone().try_acquire_many_owned(bytes).ok()?),
        })
    }
}

/// The outgoing and incoming broadcast queues, each with its byte budget.
pub(super) struct BroadcastQueues {
    outgoing: mpsc::Sender<QueuedBroadcast>,
    outgoing_byte_budget: Arc<Semaphore>,
    incoming: broadcast::Sender<QueuedBroadcast>,
    incoming_byte_budget: Arc<Semaphore>,
}

impl BroadcastQueues {
    /// Creates the queues. Also returns the receiver of the outgoing queue, for [`Shared::send_broadcasts`].
    pub(super) fn new() -> (Self, mpsc::Receiver<QueuedBroadcast>) {
        let (outgoing, outgoing_receiver) = mpsc::channel(QUEUED_MESSAGES_MAX);
        let new_budget = || Arc::new(Semaphore::new(QUEUED_BYTES_MAX));
        let incoming = broadcast::Sender::new(QUEUED_MESSAGES_MAX);
        (
            Self {
                outgoing,
                outgoing_byte_budget: new_budget(),
                incoming,
                incoming_byte_budget: new_budget(),
            },
            outgoing_receiver,
        )
    }

    /// Delivers a peer's broadcasts to the local subscribers. Drops those that exceed the incoming byte
    /// budget.
    pub(super) fn deliver_to_local_subscribers(&self, request: pb::BroadcastRequest) {
        let messages =
            request.messages.into_iter().map(|pb::ChannelMessage { channel, message, namespace }| {
                Broadcast::Message { namespace, channel, message }
            });
        let broadcasts = messages.chain(request.is_listening.then_some(Broadcast::Listening));
        for queued in
            broadcasts.filter_map(|broadcast| QueuedBroadcast::new(broadcast, &self.incoming_byte_budget))
        {
            // An error only means that this node has no subscribers.
            drop(self.incoming.send(queued));
        }
    }
}

impl Replication {
    /// Queues a broadcast for all connected peers, which receive broadcasts in order. Drops the broadcast if
    /// the queue is full.
    pub fn broadcast(&self, broadcast: Broadcast) {
        let BroadcastQueues { outgoing, outgoing_byte_budget, .. } = &self.context.broadcast_queues;
        if QueuedBroadcast::new(broadcast, outgoing_byte_budget)
            .is_none_or(|queued| outgoing.try_send(queued).is_err())
        {
            sojourn_base::debug!("dropped a broadcast message because the queue is full");
        }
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
        while self
            .shutdown_token
            .run_until_cancelled(queue.recv_many(&mut batch, MESSAGES_PER_REQUEST_MAX))
            .await
            .is_some()
        {
            for mut request in group_into_requests(batch.iter().map(|queued| queued.broadcast.clone())) {
                request.caller = Some(self.caller_identity());
                let sends = self
                    .linked_peers()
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
            // Nodes of older releases do not implement this RPC, so a failure is only logged at debug level.
            sojourn_base::debug!(%peer, "cannot deliver a broadcast message to a peer");
        }
    }
}

/// Groups broadcasts, in order, into requests that each stay within the gRPC message size limit.
fn group_into_requests(broadcasts: impl Iterator<Item = Broadcast>) -> Vec<pb::BroadcastRequest> {
    let mut requests = Vec::new();
    let mut request = pb::BroadcastRequest::default();
    let mut request_bytes = 0;
    for broadcast in broadcasts {
        let Broadcast::Message { namespace, channel, message } = broadcast else {
            request.is_listening = true;
            continue;
        };
        let bytes = channel.len() + message.len();
        if request_bytes + bytes > Broadcast::MESSAGE_BYTES_MAX {
            requests.push(std::mem::take(&mut request));
            request_bytes = 0;
        }
        request_bytes += bytes;
        request.messages.push(pb::ChannelMessage { channel, message, namespace });
    }
    requests.push(request);
    requests
}

impl Replication {
    #[deprecated(note = "renamed to `subscribe_to_broadcasts`")]
    #[doc(hidden)]
    pub fn broadcasts(&self) -> broadcast::Receiver<QueuedBroadcast> {
        self.subscribe_to_broadcasts()
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn requests_fit_link_message_limit_and_preserve_order() {
        let small = vec![Broadcast::MESSAGE_BYTES_MAX / MESSAGES_PER_REQUEST_MAX; MESSAGES_PER_REQUEST_MAX];
        let sizes = [&[1, Broadcast::MESSAGE_BYTES_MAX], &small[..], &[3 << 20, 2 << 20, 2]].concat();
        let message = |size: &usize| Broadcast::Message {
            namespace: "n".repeat(64),
            channel: Bytes::new(),
            message: vec![0; *size].into(),
        };
        let requests = group_into_requests(sizes.iter().map(message));
        assert_eq!(requests.len(), 5);
        assert!(requests.iter().all(|request| request.encoded_len() < 4 << 20));
        let sent = requests.iter().flat_map(|request| &request.messages);
        assert_eq!(sent.map(|sent| sent.message.len()).collect::<Vec<_>>(), sizes);
    }
}
