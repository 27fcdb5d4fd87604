//! Multiplexes requests to another node over one gRPC stream, and matches responses to requests by ID.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::Stream;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use sojourn_model::session::ReplicaId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::{Response, Status, Streaming};

use super::ReplicationContext;
use super::dial::expected_certificate_identity;
use crate::forward::ForwardError;

/// Maximum number of requests or responses in one gRPC message.
const ITEMS_PER_MESSAGE_MAX: usize = 256;
/// The size at which no more requests are added to a gRPC message, in bytes. Even if the last request has the
/// maximum size, the message still fits the receiver's limit.
pub const GRPC_MESSAGE_TARGET_BYTES: usize = 256 << 10;
/// The bytes in flight to one peer, beyond `replication.forward_bytes_max`, that only logouts may use.
const LOGOUT_RESERVE_BYTES: usize = 256 << 10;

/// A bidirectional streaming RPC between nodes that carries batches of requests and responses.
pub(super) trait StreamingRpc: Send + Sync + 'static {
    type Request: prost::Message + 'static;
    type Response: Send + 'static;
    type Responses: Send + 'static;

    fn set_request_id(request: &mut Self::Request, id: u64);
    /// Returns whether a request may use the reserve for logouts, so that other requests cannot cause it to fail.
    fn may_use_logout_reserve(request: &Self::Request) -> bool;
    /// Returns whether a queued request must still be sent after its caller has stopped waiting.
    fn is_needed_without_caller(request: &Self::Request) -> bool;
    /// Splits a message into its responses, each paired with its request ID.
    fn unpack_response_batch(responses: Self::Responses) -> impl Iterator<Item = (u64, Self::Response)>;
    /// Opens the gRPC stream, which then sends each of `batches` as one message.
    fn open_stream(
        channel: Channel,
        message_bytes_max: usize,
        batches: impl Stream<Item = Vec<Self::Request>> + Send + 'static,
    ) -> BoxFuture<'static, Result<Response<Streaming<Self::Responses>>, Status>>;
}

/// One request stream per peer for the RPC `M`. Each stream is opened on first use.
pub(super) struct RequestStreams<M: StreamingRpc>(Arc<Mutex<BTreeMap<ReplicaId, Arc<RequestStream<M>>>>>);

/// An open stream of requests to one peer.
struct RequestStream<M: StreamingRpc> {
    /// The queue of requests to send. The channel is unbounded, but `in_flight_byte_budget` and
    /// `logout_reserve` limit the total size of its requests.
    request_sender: mpsc::UnboundedSender<QueuedRequest<M>>,
    waiters: Mutex<ResponseWaiters<M::Response>>,
    in_flight_byte_budget: Arc<Semaphore>,
    logout_reserve: Arc<Semaphore>,
    close_token: CancellationToken,
}

/// A request that has not been sent yet.
struct QueuedRequest<M: StreamingRpc> {
    request: M::Request,
    /// Shared with the caller. A request stays in the queue after a timeout, so it must keep its share of the
    /// budget. Otherwise, the queue for a peer that has stopped reading would grow without limit.
    byte_permit: Arc<OwnedSemaphorePermit>,
}

impl<M: StreamingRpc> QueuedRequest<M> {
    /// Returns the request, unless running it would only add to the load of a slow peer.
    fn into_request_if_needed(self) -> Option<M::Request> {
        let has_caller = Arc::strong_count(&self.byte_permit) > 1;
        (has_caller || M::is_needed_without_caller(&self.request)).then_some(self.request)
    }
}

/// The requests on one stream that are waiting for a response.
struct ResponseWaiters<R> {
    last_request_id: u64,
    response_senders_by_request_id: BTreeMap<u64, oneshot::Sender<R>>,
    stream_end_reason: Option<StreamEndReason>,
}

/// How a request stream ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StreamEndReason {
    /// The peer closed the stream after responding to every request that it accepted.
    Graceful,
    /// The stream failed or was closed by this node, so a request without a response may have run.
    Broken,
}

/// A guard for an in-flight request. Dropping it stops the wait for the response. If no response has arrived,
/// dropping it also starts a health check of the peer.
struct InFlightRequest<'a, M: StreamingRpc> {
    replication_context: &'a Arc<ReplicationContext>,
    peer: ReplicaId,
    stream: &'a RequestStream<M>,
    request_id: u64,
    _byte_permit: Arc<OwnedSemaphorePermit>,
}

impl<M: StreamingRpc> Drop for InFlightRequest<'_, M> {
    fn drop(&mut self) {
        let is_unanswered =
            self.stream.waiters.lock().response_senders_by_request_id.remove(&self.request_id).is_some();
        // The replication link may use a different connection, so it can be up while this stream's connection
        // is dead.
        if is_unanswered {
            self.replication_context
                .get_or_start_probe(self.peer, self.replication_context.env.clock.monotonic());
        }
    }
}

impl<M: StreamingRpc> Default for RequestStreams<M> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<M: StreamingRpc> RequestStreams<M> {
    /// Sends one request and waits for its response.
    pub(super) async fn send_request(
        &self,
        replication_context: &Arc<ReplicationContext>,
        peer: ReplicaId,
        mut request: M::Request,
        timeout: Duration,
    ) -> Result<M::Response, ForwardError> {
        if !replication_context.is_reachable(peer) {
            return Err(ForwardError::Unreachable(peer));
        }
        let stream = self.get_or_open_stream(replication_context, peer)?;
        let byte_permit = stream
            .reserve_bytes(&request, replication_context.config.forward_bytes_max)
            .ok_or(ForwardError::Overloaded(peer))?;
        let (sender, response) = oneshot::channel();
        let request_id =
            stream.waiters.lock().register_waiter(sender).ok_or(ForwardError::Unreachable(peer))?;
        let _pending = InFlightRequest {
            replication_context,
            peer,
            stream: &stream,
            request_id,
            _byte_permit: byte_permit.clone(),
        };
        M::set_request_id(&mut request, request_id);
        stream
            .request_sender
            .send(QueuedRequest { request, byte_permit })
            .map_err(|_| ForwardError::Unreachable(peer))?;
        match tokio::time::timeout(timeout, response).await {
            Ok(Ok(response)) => Ok(response),
            // After a graceful end, a request without a response did not run, so the caller may retry it
            // elsewhere.
            Ok(Err(_)) if stream.waiters.lock().stream_end_reason == Some(StreamEndReason::Graceful) => {
                Err(ForwardError::Unreachable(peer))
            }
            Ok(Err(_)) => Err(ForwardError::Broken(peer)),
            Err(_) => {
                let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
                Err(ForwardError::Slow { replica: peer, timeout_ms })
            }
        }
    }

    /// Queues a request that gets no response. It never opens a stream, so a destructor may call it.
    pub(super) fn send_notice(
        &self,
        replication_context: &ReplicationContext,
        peer: ReplicaId,
        request: M::Request,
    ) -> Result<(), ForwardError> {
        let stream = self.0.lock().get(&peer).cloned().ok_or(ForwardError::Unreachable(peer))?;
        let byte_permit = stream
            .reserve_bytes(&request, replication_context.config.forward_bytes_max)
            .ok_or(ForwardError::Overloaded(peer))?;
        stream
            .request_sender
            .send(QueuedRequest { request, byte_permit })
            .map_err(|_| ForwardError::Unreachable(peer))
    }

    /// Closes the stream to peer `to`, so that the next request opens a new stream.
    pub(super) fn close_stream(&self, to: ReplicaId) {
        self.0.lock().get(&to).inspect(|stream| stream.close_token.cancel());
    }

    fn get_or_open_stream(
        &self,
        shared: &Arc<ReplicationContext>,
        to: ReplicaId,
    ) -> Result<Arc<RequestStream<M>>, ForwardError> {
        let mut open_streams = self.0.lock();
        if let Some(stream) = open_streams.get(&to) {
            return Ok(stream.clone());
        }
        let message_bytes_max = shared.grpc_message_bytes_max();
        let node = shared.find_member(to).ok_or(ForwardError::Unreachable(to))?;
        let (channel, forgotten) =
            shared.peer_channels.channel_until_forgotten(&node.address, expected_certificate_identity(&node));
        let (request_sender, queue) = mpsc::unbounded_channel();
        let in_flight_byte_budget = Arc::new(Semaphore::new(shared.config.forward_bytes_max));
        let waiters = Mutex::new(ResponseWaiters {
            last_request_id: 0,
            response_senders_by_request_id: BTreeMap::new(),
            stream_end_reason: None,
        });
        let stream = Arc::new(RequestStream {
            request_sender,
            waiters,
            in_flight_byte_budget,
            logout_reserve: Arc::new(Semaphore::new(LOGOUT_RESERVE_BYTES)),
            close_token: shared.shutdown_token.child_token(),
        });
        open_streams.insert(to, stream.clone());
        let all_streams = self.0.clone();
        let task_stream = stream.clone();
        shared.spawn("replication.forward", async move {
            let end = tokio::select! {
                () = task_stream.close_token.cancelled() => Ok(StreamEndReason::Broken),
                // Membership also discards unresponsive connections, and probes check only the new one.
                () = forgotten.cancelled() => Ok(StreamEndReason::Broken),
                end = task_stream.dispatch_responses(channel, message_bytes_max, queue) => end,
            };
            let end = end.unwrap_or_else(|status| {
                sojourn_base::debug!(peer = %to, error = status.message(), "the request forwarding stream failed");
                StreamEndReason::Broken
            });
            all_streams.lock().remove(&to);
            let mut waiters = task_stream.waiters.lock();
            // Set the end before dropping the senders, because a woken waiter reads it to choose its error.
            waiters.stream_end_reason = Some(end);
            // Dropping the senders wakes the waiters, which then see that the stream has ended.
            waiters.response_senders_by_request_id.clear();
        });
        Ok(stream)
    }
}

impl<R> ResponseWaiters<R> {
    /// Registers `response` as the channel for a new request's response, and returns the request's ID.
    /// Returns `None` if the stream has ended.
    fn register_waiter(&mut self, response: oneshot::Sender<R>) -> Option<u64> {
        if self.stream_end_reason.is_some() {
            return None;
        }
        self.last_request_id += 1;
        self.response_senders_by_request_id.insert(self.last_request_id, response);
        Some(self.last_request_id)
    }
}

impl<M: StreamingRpc> RequestStream<M> {
    /// Takes the size of `request` from the budget, or returns `None` if too little is left.
    fn reserve_bytes(&self, request: &M::Request, budget_bytes: usize) -> Option<Arc<OwnedSemaphorePermit>> {
        // Cap the cost, so that a request larger than the whole budget can still be sent on an idle stream.
        let bytes = prost::Message::encoded_len(request).min(budget_bytes);
        let take_from = |budget: &Arc<Semaphore>| {
            budget.clone().try_acquire_many_owned(u32::try_from(bytes).unwrap_or(u32::MAX))
        };
        let permit = match take_from(&self.in_flight_byte_budget) {
            Err(_) if M::may_use_logout_reserve(request) => take_from(&self.logout_reserve),
            permit => permit,
        };
        permit.ok().map(Arc::new)
    }

    /// Opens the stream, and passes each response to its waiter until the stream ends.
    async fn dispatch_responses(
        &self,
        channel: Channel,
        message_bytes_max: usize,
        queue: mpsc::UnboundedReceiver<QueuedRequest<M>>,
    ) -> Result<StreamEndReason, Status> {
        let batches = batch_for_messages(queue, QueuedRequest::into_request_if_needed);
        let mut messages = M::open_stream(channel, message_bytes_max, batches).await?.into_inner();
        while let Some(responses) = messages.message().await? {
            let mut waiting = self.waiters.lock();
            for (id, response) in M::unpack_response_batch(responses) {
                if let Some(waiter) = waiting.response_senders_by_request_id.remove(&id) {
                    // An error only means that the caller has just stopped waiting.
                    let _ = waiter.send(response);
                }
            }
        }
        // A broken connection can look like the end of the stream, but only a graceful end has trailers.
        let is_graceful = messages.trailers().await?.is_some();
        Ok(if is_graceful { StreamEndReason::Graceful } else { StreamEndReason::Broken })
    }
}

/// Returns a stream that groups the items of a queue into batches, each for one gRPC message. Omits the items
/// for which `prepare` returns `None`.
///
/// A message costs both nodes as much as several items do. Before it is built, the tasks that are ready to run
/// therefore get to add their items. It never waits for a timer, so an idle node sends immediately.
pub(super) fn batch_for_messages<Queued: Send + 'static, T: prost::Message + 'static>(
    queue: mpsc::UnboundedReceiver<Queued>,
    prepare: fn(Queued) -> Option<T>,
) -> impl Stream<Item = Vec<T>> + Send + 'static {
    futures::stream::unfold(queue, move |mut queue| async move {
        let first = loop {
            if let Some(item) = prepare(queue.recv().await?) {
                break item;
            }
        };
        tokio::task::yield_now().await;
        let mut bytes = first.encoded_len();
        let mut batch = Vec::with_capacity(ITEMS_PER_MESSAGE_MAX.min(queue.len() + 1));
        batch.push(first);
        while bytes < GRPC_MESSAGE_TARGET_BYTES
            && batch.len() < ITEMS_PER_MESSAGE_MAX
            && let Ok(next) = queue.try_recv()
        {
            let Some(next) = prepare(next) else { continue };
            bytes += next.encoded_len();
            batch.push(next);
        }
        Some((batch, queue))
    })
}
