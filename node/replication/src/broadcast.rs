//! Best-effort broadcast of pub/sub messages to all nodes. Messages are not stored, so a node without an open
//! link misses them.

use std::sync::Arc;

use bytes::Bytes;
use sojourn_proto::replication::v1 as pb;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, broadcast, mpsc};

/// The maximum number of pub/sub messages in each of the two queues, outgoing and incoming. Messages are lost
/// when a queue overflows.
const QUEUED_MESSAGES_MAX: usize = 4_096;
/// The maximum size of each of the two pub/sub queues, outgoing and incoming, in bytes.
const QUEUED_BYTES_MAX: usize = 32 << 20;
/// Maximum number of messages in one broadcast request.
pub(super) const MESSAGES_PER_REQUEST_MAX: usize = 256;

/// A pub/sub event that one node sends to all other nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PubSubBroadcast {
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

impl PubSubBroadcast {
    /// The maximum combined size of a message and its channel name, in bytes. It leaves space for framing
    /// within the 4 MiB that every node accepts in one gRPC message.
    pub const MESSAGE_BYTES_MAX: usize = 4_000_000;
}

/// A queued broadcast, which counts against its queue's byte limit until it is dropped.
#[derive(Clone)]
pub struct QueuedBroadcast {
    /// The pub/sub message, or the announcement that a node has subscribers.
    pub broadcast: PubSubBroadcast,
    _byte_permit: Arc<OwnedSemaphorePermit>,
}

impl QueuedBroadcast {
    /// Wraps `broadcast` for queuing, and reserves its size from `byte_budget`. Returns `None` if too little
    /// of the budget is left.
    pub(super) fn new(broadcast: PubSubBroadcast, byte_budget: &Arc<Semaphore>) -> Option<Self> {
        let bytes = match &broadcast {
            PubSubBroadcast::Message { channel, message, .. } => {
                u32::try_from(channel.len() + message.len()).ok()?
            }
            PubSubBroadcast::Listening => 0,
        };
        Some(Self {
            broadcast,
            _byte_permit: Arc::new(byte_budget.clone().try_acquire_many_owned(bytes).ok()?),
        })
    }
}

/// The outgoing and incoming broadcast queues, each with its byte budget.
pub(super) struct BroadcastQueues {
    pub(super) outgoing: mpsc::Sender<QueuedBroadcast>,
    pub(super) outgoing_byte_budget: Arc<Semaphore>,
    pub(super) incoming: broadcast::Sender<QueuedBroadcast>,
    incoming_byte_budget: Arc<Semaphore>,
}

impl BroadcastQueues {
    /// Creates the queues. Also returns the receiver of the outgoing queue, for the task that sends
    /// broadcasts to peers.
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
                PubSubBroadcast::Message { namespace, channel, message }
            });
        let broadcasts = messages.chain(request.is_listening.then_some(PubSubBroadcast::Listening));
        for queued in
            broadcasts.filter_map(|broadcast| QueuedBroadcast::new(broadcast, &self.incoming_byte_budget))
        {
            // An error only means that this node has no subscribers.
            drop(self.incoming.send(queued));
        }
    }
}

/// Groups broadcasts, in order, into requests that each stay within the gRPC message size limit.
pub(super) fn group_into_requests(
    broadcasts: impl Iterator<Item = PubSubBroadcast>,
) -> Vec<pb::BroadcastRequest> {
    let mut requests = Vec::new();
    let mut request = pb::BroadcastRequest::default();
    let mut request_bytes = 0;
    for broadcast in broadcasts {
        let PubSubBroadcast::Message { namespace, channel, message } = broadcast else {
            request.is_listening = true;
            continue;
        };
        let bytes = channel.len() + message.len();
        if request_bytes + bytes > PubSubBroadcast::MESSAGE_BYTES_MAX {
            requests.push(std::mem::take(&mut request));
            request_bytes = 0;
        }
        request_bytes += bytes;
        request.messages.push(pb::ChannelMessage { channel, message, namespace });
    }
    requests.push(request);
    requests
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn requests_fit_link_message_limit_and_preserve_order() {
        let small =
            vec![PubSubBroadcast::MESSAGE_BYTES_MAX / MESSAGES_PER_REQUEST_MAX; MESSAGES_PER_REQUEST_MAX];
        let sizes = [&[1, PubSubBroadcast::MESSAGE_BYTES_MAX], &small[..], &[3 << 20, 2 << 20, 2]].concat();
        let message = |size: &usize| PubSubBroadcast::Message {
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
