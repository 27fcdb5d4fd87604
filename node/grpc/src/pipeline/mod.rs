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
use sojourn_base::transport::{Charge, StreamMeter};
use sojourn_model::session::{DecodeError, Key};
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_service::access::Caller;
use sojourn_service::coordinator::{LiveRecord, ReadAnswer};
use sojourn_service::service::Origin;
use tonic::Status;
use tracing::Instrument;

use super::convert;
use super::ending::{Ending, Endings};
use super::handler::{Handler, Started};
use super::status::Failure;

pub(super) use service::PipelineService;

/// A buffer that collects responses into one pipeline message.
pub(super) trait Replies: Default + Unpin {
    /// The type of the finished message.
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
        let response = convert::read_answer(ReadAnswer::of(record, causal_token)?, key, replica_id);
        self.push(pb::PipelineReply { id, reply: Some(Reply::Get(response)) });
        Ok(())
    }

    /// Adds a response to the batch.
    fn push(&mut self, reply: pb::PipelineReply);

    /// Returns the encoded size of the responses in the batch, in bytes.
    fn bytes(&self) -> usize;

    /// Takes the finished message and resets the batch. Returns `None` if the batch is empty.
    fn take(&mut self) -> Option<Self::Message>;
}

/// A batch that keeps its responses as protobuf structs. It is used for requests that another node has
/// forwarded.
#[derive(Default)]
pub(super) struct Plain {
    replies: Vec<pb::PipelineReply>,
    bytes: usize,
}

impl Replies for Plain {
    type Message = pb::PipelineResponse;

    fn push(&mut self, reply: pb::PipelineReply) {
        self.bytes += reply.encoded_len();
        self.replies.push(reply);
    }

    fn bytes(&self) -> usize {
        self.bytes
    }

    fn take(&mut self) -> Option<pb::PipelineResponse> {
        let replies = std::mem::take(self).replies;
        (!replies.is_empty()).then_some(pb::PipelineResponse { replies })
    }
}

/// The response stream of one pipeline.
///
/// When it ends normally, every accepted request has a response. The client therefore knows that a request
/// without a response was not executed.
pub(super) struct Answers<S, R> {
    handler: Arc<Handler>,
    origin: Origin,
    caller: Caller,
    /// The request stream, or `None` once the client has closed it.
    calls: Option<S>,
    backlog: VecDeque<pb::PipelineCall>,
    under_way: FuturesUnordered<BoxFuture<'static, pb::PipelineReply>>,
    ending: Ending,
    /// Tracks the stream's buffer memory. It is `None` on streams between nodes.
    pub(super) meter: Option<Arc<StreamMeter>>,
    /// The memory charge for the current request message. The message's waiting requests share it, because
    /// each of them keeps the whole message in memory.
    message_charge: Option<Arc<Charge>>,
    replies: R,
}

impl<S, R> Answers<S, R>
where
    S: Stream<Item = Result<pb::PipelineRequest, Status>> + Unpin,
    R: Replies,
{
    /// Creates a stream that responds to `requests` until they end or the node shuts down.
    pub(super) fn new(
        handler: Arc<Handler>,
        origin: Origin,
        caller: Caller,
        calls: S,
        endings: &Endings,
    ) -> Self {
        let (backlog, under_way) = (VecDeque::new(), FuturesUnordered::new());
        let (ending, replies) = (endings.of_stream(), R::default());
        Self {
            handler,
            origin,
            caller,
            calls: Some(calls),
            backlog,
            under_way,
            ending,
            meter: None,
            message_charge: None,
            replies,
        }
    }

    /// Refills the backlog from the next request message if it is empty. Returns `false` if no message is
    /// available or the stream has ended.
    fn take_calls(&mut self, cx: &mut Context<'_>) -> Result<bool, Status> {
        if !self.backlog.is_empty() {
            return Ok(true);
        }
        self.message_charge = None;
        let Some(calls) = &mut self.calls else { return Ok(false) };
        match calls.poll_next_unpin(cx) {
            Poll::Ready(Some(message)) => {
                self.backlog = message?.calls.into();
                self.ending.put_off();
                Ok(true)
            }
            Poll::Ready(None) => {
                self.calls = None;
                Ok(false)
            }
            Poll::Pending => Ok(false),
        }
    }

    /// Starts the next request in the backlog. Returns its response if it completed immediately, except for a
    /// read from memory, which is added directly to the batch.
    fn start(&mut self, cx: &mut Context<'_>) -> Option<pb::PipelineReply> {
        let pb::PipelineCall { id, timeout_ms, call, traceparent } = self.backlog.pop_front()?;
        let answer = move |reply| pb::PipelineReply { id, reply: Some(reply) };
        let Some(mut call) = call else {
            let failure =
                Failure::field("call", "one of the request types in sojourn.session.v1.PipelineCall");
            return Some(answer(convert::error(failure)));
        };
        let handler = &self.handler;
        let (method, namespace) = convert::take_scope(&mut call);
        let permit = match handler.service.permit(&self.caller, method, &namespace) {
            Ok(permit) => permit,
            Err(failure) => return Some(answer(convert::error(failure))),
        };
        let span = handler.span(method, &traceparent);
        let show = |record: LiveRecord<'_>, token: &[u8], key: &Key| {
            self.replies.push_read(id, record, token, key, handler.replica_id())
        };
        let pending = match span.in_scope(|| handler.start(&permit, call, self.origin, show)) {
            Started::Read(()) => return None,
            Started::Replied(reply) => return Some(answer(reply)),
            Started::Waiting(pending) => pending,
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
            answer(handler.finish(&permit, pending, timeout).instrument(span).await)
        });
        // Poll once now, so that a request which completes without waiting never enters the in-flight set.
        match running.as_mut().poll(cx) {
            Poll::Ready(reply) => Some(reply),
            Poll::Pending => {
                self.under_way.push(running);
                None
            }
        }
    }
}

impl<S, R> Stream for Answers<S, R>
where
    S: Stream<Item = Result<pb::PipelineRequest, Status>> + Unpin,
    R: Replies,
{
    type Item = Result<R::Message, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        let (bytes_max, calls_max) = this.handler.pipeline_limits();
        while this.replies.bytes() < bytes_max {
            // Most requests complete immediately, so the set is usually empty. Skip it then, because polling
            // it has a cost.
            let done =
                if this.under_way.is_empty() { Poll::Pending } else { this.under_way.poll_next_unpin(cx) };
            let reply = match done {
                Poll::Ready(Some(reply)) => Some(reply),
                // Stop reading at the in-flight limit, which applies backpressure to the client.
                _ if this.under_way.len() >= calls_max => break,
                _ => match this.take_calls(cx) {
                    Err(status) => return Poll::Ready(Some(Err(status))),
                    Ok(false) => break,
                    Ok(true) => this.start(cx),
                },
            };
            if let Some(reply) = reply {
                this.replies.push(reply);
            }
        }
        if let Some(message) = this.replies.take() {
            return Poll::Ready(Some(Ok(message)));
        }
        if !this.backlog.is_empty() || !this.under_way.is_empty() {
            return Poll::Pending;
        }
        if this.calls.is_none() { Poll::Ready(None) } else { this.ending.poll_due(cx).map(|()| None) }
    }
}
