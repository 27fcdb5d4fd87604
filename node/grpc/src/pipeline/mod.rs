//! The `Pipeline` RPC, which multiplexes many requests on one stream.
//!
//! Each request in a message is attempted synchronously. Requests that must wait run concurrently, up to a
//! limit. Responses that are ready at the same time are batched into one message.

mod encoded;
mod service;

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, Stream, StreamExt};
use prost::Message;
use sojourn_base::transport::{BufferMemoryGuard, StreamMemoryTracker};
use sojourn_model::session::{DecodeError, Key};
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_service::access::Caller;
use sojourn_service::coordinator::{LiveSessionRecord, ReadResult};
use sojourn_service::service::RequestSource;
use tonic::Status;
use tracing::Instrument;

use super::convert;
use super::handler::{FirstAttemptOutcome, RequestHandler};
use super::status::Failure;
use super::stream_shutdown::{ShutdownListener, StreamShutdown};

pub(super) use service::PipelinedSessionServer;

/// A buffer that collects several responses into one message of a `Pipeline` stream.
pub(super) trait ResponseBatch: Default + Unpin {
    /// The type of the outgoing message that `take_message` returns.
    type Message;

    /// Adds to the batch the response for a read request that was served from memory. On error, the batch is
    /// unchanged.
    fn push_read_response(
        &mut self,
        id: u64,
        record: LiveSessionRecord<'_>,
        causal_token: &[u8],
        key: &Key,
        replica_id: u32,
    ) -> Result<(), DecodeError> {
        let response =
            convert::encode_get_response(ReadResult::from_record(record, causal_token)?, key, replica_id);
        self.push(pb::PipelineReply { id, reply: Some(Reply::Get(response)) });
        Ok(())
    }

    /// Adds a response to the batch.
    fn push(&mut self, reply: pb::PipelineReply);

    /// Returns the encoded size of the responses in the batch, in bytes.
    fn size_bytes(&self) -> usize;

    /// Takes the finished message and resets the batch. Returns `None` if the batch is empty.
    fn take_message(&mut self) -> Option<Self::Message>;
}

/// A batch of responses that are kept as structs instead of being serialized immediately. It is used for
/// requests that another node has forwarded.
#[derive(Default)]
pub(super) struct UnencodedResponseBatch {
    replies: Vec<pb::PipelineReply>,
    size_when_encoded_bytes: usize,
}

impl ResponseBatch for UnencodedResponseBatch {
    type Message = pb::PipelineResponse;

    fn push(&mut self, reply: pb::PipelineReply) {
        self.size_when_encoded_bytes += reply.encoded_len();
        self.replies.push(reply);
    }

    fn size_bytes(&self) -> usize {
        self.size_when_encoded_bytes
    }

    fn take_message(&mut self) -> Option<pb::PipelineResponse> {
        let replies = std::mem::take(self).replies;
        (!replies.is_empty()).then_some(pb::PipelineResponse { replies })
    }
}

/// The response stream of one `Pipeline` RPC.
///
/// The stream ends normally only after every accepted request has received a response. The client therefore
/// knows that a request without a response was not executed.
pub(super) struct PipelineResponseStream<S, R> {
    handler: Arc<RequestHandler>,
    request_source: RequestSource,
    caller: Caller,
    /// The request stream, or `None` once the client has closed it.
    request_stream: Option<S>,
    unstarted_requests: VecDeque<pb::PipelineCall>,
    in_flight_requests: FuturesUnordered<BoxFuture<'static, pb::PipelineReply>>,
    shutdown_listener: ShutdownListener,
    /// Tracks the memory that the stream's buffered messages use. `None` on streams between nodes.
    pub(super) memory_meter: Option<Arc<StreamMemoryTracker>>,
    /// Counts the client's latest message toward the stream's memory usage. Each in-flight request from that
    /// message has a clone of this guard, because any one request keeps the whole message in memory.
    request_message_memory_guard: Option<Arc<BufferMemoryGuard>>,
    response_batch: R,
}

impl<S, R> PipelineResponseStream<S, R>
where
    S: Stream<Item = Result<pb::PipelineRequest, Status>> + Unpin,
    R: ResponseBatch,
{
    /// Creates a stream that responds to `requests` until they end or the node shuts down.
    pub(super) fn new(
        handler: Arc<RequestHandler>,
        request_source: RequestSource,
        caller: Caller,
        requests: S,
        stream_shutdown: &StreamShutdown,
    ) -> Self {
        let unstarted_requests = VecDeque::new();
        let in_flight_requests = FuturesUnordered::new();
        let shutdown_listener = stream_shutdown.register_stream();
        let response_batch = R::default();
        Self {
            handler,
            request_source,
            caller,
            request_stream: Some(requests),
            unstarted_requests,
            in_flight_requests,
            shutdown_listener,
            memory_meter: None,
            request_message_memory_guard: None,
            response_batch,
        }
    }

    /// Refills the queue of unstarted requests from the client's next message, if the queue is empty. Returns
    /// `true` if the queue already had requests or a message was read.
    fn read_requests_if_queue_empty(&mut self, cx: &mut Context<'_>) -> Result<bool, Status> {
        if !self.unstarted_requests.is_empty() {
            return Ok(true);
        }
        self.request_message_memory_guard = None;
        let Some(requests) = &mut self.request_stream else { return Ok(false) };
        match requests.poll_next_unpin(cx) {
            Poll::Ready(Some(message)) => {
                self.unstarted_requests = message?.calls.into();
                self.shutdown_listener.reset_idle_timer();
                Ok(true)
            }
            Poll::Ready(None) => {
                self.request_stream = None;
                Ok(false)
            }
            Poll::Pending => Ok(false),
        }
    }

    /// Starts the next queued request, and returns its response if it completed immediately. Returns `None`
    /// in two cases: the request is still in flight, or it was a read whose response was written directly to
    /// `response_batch`.
    fn start_next_request(&mut self, cx: &mut Context<'_>) -> Option<pb::PipelineReply> {
        let pb::PipelineCall { id, timeout_ms, call, traceparent } = self.unstarted_requests.pop_front()?;
        let with_id = move |reply| pb::PipelineReply { id, reply: Some(reply) };
        let Some(mut call) = call else {
            let failure =
                Failure::invalid_field("call", "one of the request types in sojourn.session.v1.PipelineCall");
            return Some(with_id(convert::error_reply(failure)));
        };
        let handler = &self.handler;
        let (method, namespace) = convert::take_method_and_namespace(&mut call);
        let permit = match handler.request_service.acquire_permit(&self.caller, method, &namespace) {
            Ok(permit) => permit,
            Err(failure) => return Some(with_id(convert::error_reply(failure))),
        };
        let span = handler.request_span(method, &traceparent);
        let encode_read = |record: LiveSessionRecord<'_>, token: &[u8], key: &Key| {
            self.response_batch.push_read_response(id, record, token, key, handler.replica_id())
        };
        let pending =
            match span.in_scope(|| handler.start_request(&permit, call, self.request_source, encode_read)) {
                FirstAttemptOutcome::CompletedRead(()) => return None,
                FirstAttemptOutcome::CompletedWithReply(reply) => return Some(with_id(reply)),
                FirstAttemptOutcome::NeedsAsyncCompletion(pending) => pending,
            };
        let timeout = (timeout_ms > 0).then(|| Duration::from_millis(timeout_ms.into()));
        let handler = Arc::clone(handler);
        let permit = permit.into_owned();
        let retain = |meter: &Arc<StreamMemoryTracker>| {
            self.request_message_memory_guard
                .get_or_insert_with(|| Arc::new(meter.count_last_message_as_buffered()))
                .clone()
        };
        let charge = self.memory_meter.as_ref().map(retain);
        let mut running: BoxFuture<'static, pb::PipelineReply> = Box::pin(async move {
            let _charge = charge;
            with_id(handler.finish_request(&permit, pending, timeout).instrument(span).await)
        });
        // Poll once now, so that a request which completes without waiting never enters the in-flight set.
        match running.as_mut().poll(cx) {
            Poll::Ready(reply) => Some(reply),
            Poll::Pending => {
                self.in_flight_requests.push(running);
                None
            }
        }
    }
}

impl<S, R> Stream for PipelineResponseStream<S, R>
where
    S: Stream<Item = Result<pb::PipelineRequest, Status>> + Unpin,
    R: ResponseBatch,
{
    type Item = Result<R::Message, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        let (bytes_max, in_flight_max) = this.handler.pipeline_size_and_request_limits();
        while this.response_batch.size_bytes() < bytes_max {
            // Most requests complete immediately, so the set is usually empty. Skip it then, because polling
            // it has a cost.
            let done = if this.in_flight_requests.is_empty() {
                Poll::Pending
            } else {
                this.in_flight_requests.poll_next_unpin(cx)
            };
            let reply = match done {
                Poll::Ready(Some(reply)) => Some(reply),
                // Stop reading at the in-flight limit, which applies backpressure to the client.
                _ if this.in_flight_requests.len() >= in_flight_max => break,
                _ => match this.read_requests_if_queue_empty(cx) {
                    Err(status) => return Poll::Ready(Some(Err(status))),
                    Ok(false) => break,
                    Ok(true) => this.start_next_request(cx),
                },
            };
            if let Some(reply) = reply {
                this.response_batch.push(reply);
            }
        }
        if let Some(message) = this.response_batch.take_message() {
            return Poll::Ready(Some(Ok(message)));
        }
        if !this.unstarted_requests.is_empty() || !this.in_flight_requests.is_empty() {
            return Poll::Pending;
        }
        if this.request_stream.is_none() {
            Poll::Ready(None)
        } else {
            this.shutdown_listener.poll_should_close(cx).map(|()| None)
        }
    }
}
