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
use sojourn_base::transport::{BufferCharge, StreamMeter};
use sojourn_model::session::{DecodeError, Key};
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_service::access::Caller;
use sojourn_service::coordinator::{LiveRecord, ReadResult};
use sojourn_service::service::RequestSource;
use tonic::Status;
use tracing::Instrument;

use super::convert;
use super::handler::{FirstAttempt, Handler};
use super::status::Failure;
use super::stream_shutdown::{ShutdownListener, StreamShutdown};

pub(super) use service::PipelineService;

/// A buffer that collects several responses into one message of a `Pipeline` stream.
pub(super) trait ResponseBatch: Default + Unpin {
    /// The type of the outgoing message that `take_message` returns.
    type Message;

    /// Adds the response to a read that completed from memory. On error, the batch is unchanged.
    fn push_read(
        &mut self,
        id: u64,
        record: LiveRecord<'_>,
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

/// A batch that keeps its responses as protobuf structs. It is used for requests that another node has
/// forwarded.
#[derive(Default)]
pub(super) struct ProtoBatch {
    replies: Vec<pb::PipelineReply>,
    bytes: usize,
}

impl ResponseBatch for ProtoBatch {
    type Message = pb::PipelineResponse;

    fn push(&mut self, reply: pb::PipelineReply) {
        self.bytes += reply.encoded_len();
        self.replies.push(reply);
    }

    fn size_bytes(&self) -> usize {
        self.bytes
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
pub(super) struct PipelineResponses<S, R> {
    handler: Arc<Handler>,
    origin: RequestSource,
    caller: Caller,
    /// The request stream, or `None` once the client has closed it.
    requests: Option<S>,
    backlog: VecDeque<pb::PipelineCall>,
    in_flight: FuturesUnordered<BoxFuture<'static, pb::PipelineReply>>,
    shutdown: ShutdownListener,
    /// Tracks the memory that the stream's buffered messages use. `None` on streams between nodes.
    pub(super) meter: Option<Arc<StreamMeter>>,
    /// Counts the current request message toward the stream's memory usage. All waiting requests from that
    /// message share this charge, because each of them keeps the whole message in memory.
    message_charge: Option<Arc<BufferCharge>>,
    batch: R,
}

impl<S, R> PipelineResponses<S, R>
where
    S: Stream<Item = Result<pb::PipelineRequest, Status>> + Unpin,
    R: ResponseBatch,
{
    /// Creates a stream that responds to `requests` until they end or the node shuts down.
    pub(super) fn new(
        handler: Arc<Handler>,
        origin: RequestSource,
        caller: Caller,
        requests: S,
        stream_shutdown: &StreamShutdown,
    ) -> Self {
        let backlog = VecDeque::new();
        let in_flight = FuturesUnordered::new();
        let shutdown = stream_shutdown.register_stream();
        let batch = R::default();
        Self {
            handler,
            origin,
            caller,
            requests: Some(requests),
            backlog,
            in_flight,
            shutdown,
            meter: None,
            message_charge: None,
            batch,
        }
    }

    /// If `unstarted_requests` is empty, refills it from the next request message. Returns `false` if it is
    /// empty and no message is available, or if the stream has ended.
    fn fill_backlog(&mut self, cx: &mut Context<'_>) -> Result<bool, Status> {
        if !self.backlog.is_empty() {
            return Ok(true);
        }
        self.message_charge = None;
        let Some(requests) = &mut self.requests else { return Ok(false) };
        match requests.poll_next_unpin(cx) {
            Poll::Ready(Some(message)) => {
                self.backlog = message?.calls.into();
                self.shutdown.reset_quiet_timer();
                Ok(true)
            }
            Poll::Ready(None) => {
                self.requests = None;
                Ok(false)
            }
            Poll::Pending => Ok(false),
        }
    }

    /// Starts the next request in `unstarted_requests`, and returns its response if it completed immediately.
    /// Returns `None` if the request must wait, or if it was a read that has already added its response to
    /// the batch.
    fn start_next_request(&mut self, cx: &mut Context<'_>) -> Option<pb::PipelineReply> {
        let pb::PipelineCall { id, timeout_ms, call, traceparent } = self.backlog.pop_front()?;
        let with_id = move |reply| pb::PipelineReply { id, reply: Some(reply) };
        let Some(mut call) = call else {
            let failure =
                Failure::invalid_field("call", "one of the request types in sojourn.session.v1.PipelineCall");
            return Some(with_id(convert::error_reply(failure)));
        };
        let handler = &self.handler;
        let (method, namespace) = convert::take_method_and_namespace(&mut call);
        let permit = match handler.service.acquire_permit(&self.caller, method, &namespace) {
            Ok(permit) => permit,
            Err(failure) => return Some(with_id(convert::error_reply(failure))),
        };
        let span = handler.request_span(method, &traceparent);
        let encode_read = |record: LiveRecord<'_>, token: &[u8], key: &Key| {
            self.batch.push_read(id, record, token, key, handler.replica_id())
        };
        let pending = match span.in_scope(|| handler.start_request(&permit, call, self.origin, encode_read)) {
            FirstAttempt::Read(()) => return None,
            FirstAttempt::Completed(reply) => return Some(with_id(reply)),
            FirstAttempt::Waiting(pending) => pending,
        };
        let timeout = (timeout_ms > 0).then(|| Duration::from_millis(timeout_ms.into()));
        let handler = Arc::clone(handler);
        let permit = permit.into_owned();
        let retain = |meter: &Arc<StreamMeter>| {
            self.message_charge.get_or_insert_with(|| Arc::new(meter.retain_latest_message())).clone()
        };
        let charge = self.meter.as_ref().map(retain);
        let mut running: BoxFuture<'static, pb::PipelineReply> = Box::pin(async move {
            let _charge = charge;
            with_id(handler.finish_request(&permit, pending, timeout).instrument(span).await)
        });
        // Poll once now, so that a request which completes without waiting never enters the in-flight set.
        match running.as_mut().poll(cx) {
            Poll::Ready(reply) => Some(reply),
            Poll::Pending => {
                self.in_flight.push(running);
                None
            }
        }
    }
}

impl<S, R> Stream for PipelineResponses<S, R>
where
    S: Stream<Item = Result<pb::PipelineRequest, Status>> + Unpin,
    R: ResponseBatch,
{
    type Item = Result<R::Message, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        let (bytes_max, in_flight_max) = this.handler.pipeline_limits();
        while this.batch.size_bytes() < bytes_max {
            // Most requests complete immediately, so the set is usually empty. Skip it then, because polling
            // it has a cost.
            let done =
                if this.in_flight.is_empty() { Poll::Pending } else { this.in_flight.poll_next_unpin(cx) };
            let reply = match done {
                Poll::Ready(Some(reply)) => Some(reply),
                // Stop reading at the in-flight limit, which applies backpressure to the client.
                _ if this.in_flight.len() >= in_flight_max => break,
                _ => match this.fill_backlog(cx) {
                    Err(status) => return Poll::Ready(Some(Err(status))),
                    Ok(false) => break,
                    Ok(true) => this.start_next_request(cx),
                },
            };
            if let Some(reply) = reply {
                this.batch.push(reply);
            }
        }
        if let Some(message) = this.batch.take_message() {
            return Poll::Ready(Some(Ok(message)));
        }
        if !this.backlog.is_empty() || !this.in_flight.is_empty() {
            return Poll::Pending;
        }
        if this.requests.is_none() {
            Poll::Ready(None)
        } else {
            this.shutdown.poll_should_close(cx).map(|()| None)
        }
    }
}
