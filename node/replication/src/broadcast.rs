//! Messages to all nodes that nobody keeps: a node that is not linked misses them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sojourn_model::session::ReplicaId;
use sojourn_proto::replication::v1 as pb;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, broadcast, mpsc};

use super::driver::{Replication, Shared};

/// Messages that wait to be sent, and those that a reader of them has yet to take. Further ones are lost.
const WAITING_MAX: usize = 4_096;
/// The same limit in bytes, for each direction.
const WAITING_BYTES_MAX: usize = 32 << 20;
/// Messages in one call.
const BATCH_MAX: usize = 256;
/// How long a node may take for one call. The next one waits for it, so that messages stay in their order.
const TIMEOUT: Duration = Duration::from_secs(2);

/// What one node tells all others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Broadcast {
    /// A message on a channel.
    Message {
        /// Whose grants apply. Empty if a node of an earlier release has sent it.
        namespace: String,
        /// The name of the channel.
        channel: Bytes,
        /// The message.
        message: Bytes,
    },
    /// Somebody listens there, and will for some time.
    Listening,
}

impl Broadcast {
    /// The limit for a message with its channel name. It leaves room for framing within the 4 MiB that every link accepts.
    pub const BYTES_MAX: usize = 4_000_000;
}

/// A broadcast that counts against the size of its queue until it is dropped.
#[derive(Clone)]
pub struct Queued {
    /// The broadcast.
    pub broadcast: Broadcast,
    _bytes: Arc<OwnedSemaphorePermit>,
}

impl Queued {
    fn new(broadcast: Broadcast, room: &Arc<Semaphore>) -> Option<Self> {
        let bytes = match &broadcast {
            Broadcast::Message { channel, message, .. } => {
                u32::try_from(channel.len() + message.len()).ok()?
            }
            Broadcast::Listening => 0,
        };
        Some(Self { broadcast, _bytes: Arc::new(room.clone().try_acquire_many_owned(bytes).ok()?) })
    }
}

/// Messages on their way out and in.
pub(super) struct Broadcasts {
    outgoing: mpsc::Sender<Queued>,
    outgoing_room: Arc<Semaphore>,
    incoming: broadcast::Sender<Queued>,
    incoming_room: Arc<Semaphore>,
}

impl Broadcasts {
    /// With what [`Shared::send_broadcasts`] is to send.
    pub(super) fn new() -> (Self, mpsc::Receiver<Queued>) {
        let (outgoing, waiting) = mpsc::channel(WAITING_MAX);
        let room = || Arc::new(Semaphore::new(WAITING_BYTES_MAX));
        let incoming = broadcast::Sender::new(WAITING_MAX);
        (Self { outgoing, outgoing_room: room(), incoming, incoming_room: room() }, waiting)
    }

    /// Takes what another node has sent.
    pub(super) fn take(&self, request: pb::BroadcastRequest) {
        let messages =
            request.messages.into_iter().map(|pb::ChannelMessage { channel, message, namespace }| {
                Broadcast::Message { namespace, channel, message }
            });
        let broadcasts = messages.chain(request.is_listening.then_some(Broadcast::Listening));
        for queued in broadcasts.filter_map(|broadcast| Queued::new(broadcast, &self.incoming_room)) {
            // An error means that nobody reads them here.
            drop(self.incoming.send(queued));
        }
    }
}

impl Replication {
    /// Tells all nodes that are linked, in order. While too much waits it is lost.
    pub fn broadcast(&self, broadcast: Broadcast) {
        let Broadcasts { outgoing, outgoing_room, .. } = &self.shared.broadcasts;
        if Queued::new(broadcast, outgoing_room).is_none_or(|queued| outgoing.try_send(queued).is_err()) {
            sojourn_base::debug!("dropped a broadcast message because the queue is full");
        }
    }

    /// Follows what other nodes tell.
    #[must_use]
    pub fn broadcasts(&self) -> broadcast::Receiver<Queued> {
        self.shared.broadcasts.incoming.subscribe()
    }
}

impl Shared {
    /// Sends what waits until replication ends.
    pub(super) async fn send_broadcasts(self: Arc<Self>, mut waiting: mpsc::Receiver<Queued>) {
        let mut batch = Vec::new();
        while self.stopping.run_until_cancelled(waiting.recv_many(&mut batch, BATCH_MAX)).await.is_some() {
            for mut request in into_requests(batch.iter().map(|queued| queued.broadcast.clone())) {
                request.caller = Some(self.caller());
                let calls = self.connected().into_iter().map(|peer| self.tell(peer, request.clone()));
                futures::future::join_all(calls).await;
            }
            batch.clear();
        }
    }

    async fn tell(&self, peer: ReplicaId, request: pb::BroadcastRequest) {
        let Some(node) = self.member(peer) else { return };
        let mut client = self.client(&node);
        let told = tokio::time::timeout(TIMEOUT, client.broadcast(request)).await;
        if !matches!(told, Ok(Ok(_))) {
            // A node of an earlier release does not know the call.
            sojourn_base::debug!(%peer, "cannot deliver a broadcast message to a peer");
        }
    }
}

/// Groups broadcasts, in order, into requests that each fit a link's message size.
fn into_requests(broadcasts: impl Iterator<Item = Broadcast>) -> Vec<pb::BroadcastRequest> {
    let mut requests = Vec::new();
    let mut request = pb::BroadcastRequest::default();
    let mut request_bytes = 0;
    for broadcast in broadcasts {
        let Broadcast::Message { namespace, channel, message } = broadcast else {
            request.is_listening = true;
            continue;
        };
        let bytes = channel.len() + message.len();
        if request_bytes + bytes > Broadcast::BYTES_MAX {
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
    fn requests_fit_the_smallest_message_size_of_a_link_and_keep_the_order() {
        let small = vec![Broadcast::BYTES_MAX / BATCH_MAX; BATCH_MAX];
        let sizes = [&[1, Broadcast::BYTES_MAX], &small[..], &[3 << 20, 2 << 20, 2]].concat();
        let message = |size: &usize| Broadcast::Message {
            namespace: "n".repeat(64),
            channel: Bytes::new(),
            message: vec![0; *size].into(),
        };
        let requests = into_requests(sizes.iter().map(message));
        assert_eq!(requests.len(), 5);
        assert!(requests.iter().all(|request| request.encoded_len() < 4 << 20));
        let sent = requests.iter().flat_map(|request| &request.messages);
        assert_eq!(sent.map(|sent| sent.message.len()).collect::<Vec<_>>(), sizes);
    }
}
