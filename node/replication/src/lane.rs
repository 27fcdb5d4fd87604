//! Multiplexes requests to another node over one gRPC stream, and matches responses to requests by ID.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::Stream;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use sojourn_model::session::ReplicaId;
use sojourn_proto::replication::v1::replication_service_client::ReplicationServiceClient;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::{Response, Status, Streaming};

use super::driver::Shared;
use super::forward::ForwardError;

/// Maximum number of requests or responses in one gRPC message.
const REQUESTS_MAX: usize = 256;
/// The size at which no more requests are added to a gRPC message, in bytes. Even if the last request has the
/// maximum size, the message still fits the receiver's limit.
pub const MESSAGE_BYTES: usize = 256 << 10;

/// A bidirectional streaming RPC between nodes that carries batches of requests and responses.
pub(super) trait Method: Send + Sync + 'static {
    type Request: prost::Message + 'static;
    type Response: Send + 'static;
    type Responses: Send + 'static;

    fn set_id(request: &mut Self::Request, id: u64);
    /// Splits a message into its responses, each paired with its request ID.
    fn split(responses: Self::Responses) -> impl Iterator<Item = (u64, Self::Response)>;
    /// Starts the RPC, which sends the requests from `queue`.
    fn open(
        client: ReplicationServiceClient<Channel>,
        queue: mpsc::UnboundedReceiver<Self::Request>,
    ) -> BoxFuture<'static, Result<Response<Streaming<Self::Responses>>, Status>>;
}

/// One request stream per peer for the RPC `M`. Each stream is opened on first use.
pub(super) struct Lanes<M: Method>(Arc<Mutex<BTreeMap<ReplicaId, Arc<Lane<M>>>>>);

/// An open stream of requests to one peer.
struct Lane<M: Method> {
    /// The queue of requests to send. `byte_budget` limits its size.
    requests: mpsc::UnboundedSender<M::Request>,
    waiting: Mutex<Waiting<M::Response>>,
    room: Arc<Semaphore>,
    closed: CancellationToken,
}

/// The requests on one stream that are waiting for a response.
struct Waiting<R> {
    last_id: u64,
    responses: BTreeMap<u64, oneshot::Sender<R>>,
    end: Option<LaneEnd>,
}

/// How a request stream ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LaneEnd {
    /// The peer closed the stream after responding to every request that it accepted.
    InOrder,
    /// The stream ended in any other way, so a request without a response may have run.
    Broken,
}

/// A guard for an in-flight request. Dropping it unregisters the waiter, and probes the peer if no response
/// has arrived.
struct Pending<'a, M: Method> {
    shared: &'a Arc<Shared>,
    to: ReplicaId,
    lane: &'a Lane<M>,
    id: u64,
    _room: OwnedSemaphorePermit,
}

impl<M: Method> Drop for Pending<'_, M> {
    fn drop(&mut self) {
        let is_unanswered = self.lane.waiting.lock().responses.remove(&self.id).is_some();
        // The replication link may use a different connection, so it can be up while this stream's connection
        // is dead.
        if is_unanswered {
            self.shared.probe(self.to, self.shared.env.clock.monotonic());
        }
    }
}

impl<M: Method> Default for Lanes<M> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<M: Method> Lanes<M> {
    /// Sends one request and waits for its response.
    pub(super) async fn send(
        &self,
        shared: &Arc<Shared>,
        to: ReplicaId,
        mut request: M::Request,
        timeout: Duration,
    ) -> Result<M::Response, ForwardError> {
        if !shared.is_reachable(to) {
            return Err(ForwardError::Unreachable(to));
        }
        let lane = self.lane(shared, to)?;
        // Cap the cost, so that a request larger than the whole budget can still be sent on an idle stream.
        let bytes = prost::Message::encoded_len(&request).min(shared.config.forward_bytes_max);
        let room = lane.room.clone().try_acquire_many_owned(u32::try_from(bytes).unwrap_or(u32::MAX));
        let room = room.map_err(|_| ForwardError::Overloaded(to))?;
        let (sender, response) = oneshot::channel();
        let id = lane.waiting.lock().add(sender).ok_or(ForwardError::Unreachable(to))?;
        let _pending = Pending { shared, to, lane: &lane, id, _room: room };
        M::set_id(&mut request, id);
        lane.requests.send(request).map_err(|_| ForwardError::Unreachable(to))?;
        match tokio::time::timeout(timeout, response).await {
            Ok(Ok(response)) => Ok(response),
            // After a graceful end, a request without a response did not run, so the caller may retry it
            // elsewhere.
            Ok(Err(_)) if lane.waiting.lock().end == Some(LaneEnd::InOrder) => {
                Err(ForwardError::Unreachable(to))
            }
            Ok(Err(_)) => Err(ForwardError::Broken(to)),
            Err(_) => {
                let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
                Err(ForwardError::Slow { replica: to, timeout_ms })
            }
        }
    }

    /// Closes the stream to peer `to`, so that the next request opens a new stream.
    pub(super) fn close(&self, to: ReplicaId) {
        self.0.lock().get(&to).inspect(|lane| lane.closed.cancel());
    }

    fn lane(&self, shared: &Arc<Shared>, to: ReplicaId) -> Result<Arc<Lane<M>>, ForwardError> {
        let mut open = self.0.lock();
        if let Some(lane) = open.get(&to) {
            return Ok(lane.clone());
        }
        let client = shared.client(&shared.member(to).ok_or(ForwardError::Unreachable(to))?);
        let (requests, queue) = mpsc::unbounded_channel();
        let room = Arc::new(Semaphore::new(shared.config.forward_bytes_max));
        let waiting = Mutex::new(Waiting { last_id: 0, responses: BTreeMap::new(), end: None });
        let lane = Arc::new(Lane { requests, waiting, room, closed: shared.stopping.child_token() });
        open.insert(to, lane.clone());
        let lanes = self.0.clone();
        let running = lane.clone();
        shared.spawn("replication.forward", async move {
            let end = tokio::select! {
                () = running.closed.cancelled() => Ok(LaneEnd::Broken),
                end = running.run(client, queue) => end,
            };
            let end = end.unwrap_or_else(|status| {
                sojourn_base::debug!(peer = %to, error = status.message(), "the request forwarding stream failed");
                LaneEnd::Broken
            });
            lanes.lock().remove(&to);
            let mut waiting = running.waiting.lock();
            // Set the end before dropping the senders, because a woken waiter reads it to choose its error.
            waiting.end = Some(end);
            // Dropping the senders wakes the waiters, which then see that the stream has ended.
            waiting.responses.clear();
        });
        Ok(lane)
    }
}

impl<R> Waiting<R> {
    /// Registers a waiter and returns its new request ID. Returns `None` if the stream has ended.
    fn add(&mut self, response: oneshot::Sender<R>) -> Option<u64> {
        if self.end.is_some() {
            return None;
        }
        self.last_id += 1;
        self.responses.insert(self.last_id, response);
        Some(self.last_id)
    }
}

impl<M: Method> Lane<M> {
    /// Opens the stream, and passes each response to its waiter until the stream ends.
    async fn run(
        &self,
        client: ReplicationServiceClient<Channel>,
        queue: mpsc::UnboundedReceiver<M::Request>,
    ) -> Result<LaneEnd, Status> {
        let mut messages = M::open(client, queue).await?.into_inner();
        while let Some(responses) = messages.message().await? {
            let mut waiting = self.waiting.lock();
            for (id, response) in M::split(responses) {
                if let Some(waiter) = waiting.responses.remove(&id) {
                    // An error only means that the caller has just stopped waiting.
                    let _ = waiter.send(response);
                }
            }
        }
        // A broken connection can look like the end of the stream, but only a graceful end has trailers.
        let is_in_order = messages.trailers().await?.is_some();
        Ok(if is_in_order { LaneEnd::InOrder } else { LaneEnd::Broken })
    }
}

/// A stream that packs the items of a queue into gRPC messages. Items that are already queued share one
/// message.
pub(super) struct Batches<T, M> {
    pub(super) queue: mpsc::UnboundedReceiver<T>,
    pub(super) message: fn(Vec<T>) -> M,
}

impl<T: prost::Message, M> Stream for Batches<T, M> {
    type Item = M;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<M>> {
        let Some(first) = ready!(self.queue.poll_recv(cx)) else { return Poll::Ready(None) };
        let mut bytes = first.encoded_len();
        let mut batch = vec![first];
        while bytes < MESSAGE_BYTES
            && batch.len() < REQUESTS_MAX
            && let Ok(next) = self.queue.try_recv()
        {
            bytes += next.encoded_len();
            batch.push(next);
        }
        Poll::Ready(Some((self.message)(batch)))
    }
}
