//! The `Pipeline` RPC, which multiplexes many requests on one stream.
//!
//! Each request in a message is attempted synchronously. Requests that must wait run concurrently, up to a
//! limit. Responses that are ready at the same time are batched into one message. Under overload, the messages
//! report congestion, and requests that have waited too long in the `queue` are rejected.

mod abandoned;
mod encoded;
mod queue;
mod service;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, Stream, StreamExt};
use prost::Message;
use sojourn_base::transport::StreamMemoryTracker;
use sojourn_model::session::{DecodeError, Key};
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_service::access::Caller;
use sojourn_service::coordinator::{LiveSessionRecord, ReadResult};
use sojourn_service::internal::admission::{AdmissionGate, Lane, Turn};
use sojourn_service::service::RequestSource;
use tokio::time::Sleep;
use tonic::Status;
use tracing::Instrument;

use self::queue::{DequeuedRequest, RequestQueue};
use super::convert;
use super::handler::{FirstAttemptOutcome, RequestHandler};
use super::status::Failure;
use super::stream_shutdown::{ShutdownListener, StreamShutdown};

pub(super) use service::PipelinedSessionServer;

/// How long a stream starts requests before other streams get their turn. It bounds how long a client with few
/// requests, such as a logout, waits behind clients with many.
const TURN_DURATION: Duration = Duration::from_micros(200);

/// Decoding this much takes about a millisecond.
const READ_BYTES_PER_TURN_MAX: usize = 256 << 10;

/// How long finished responses may wait for more responses while the stream has requests queued.
const RESPONSE_BATCHING_TIME_MAX: Duration = Duration::from_millis(5);

/// How often a stream that holds requests back checks whether it may continue.
const HELD_REQUEST_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Responses report congestion while a request has been waiting to run for this long.
const CONGESTION_DELAY: Duration = Duration::from_millis(100);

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
    fn take_message(&mut self, congested: bool) -> Option<Self::Message>;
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

    fn take_message(&mut self, congested: bool) -> Option<pb::PipelineResponse> {
        let replies = std::mem::take(self).replies;
        (!replies.is_empty()).then_some(pb::PipelineResponse { replies, congested })
    }
}

/// The response stream of one `Pipeline` RPC.
///
/// The stream ends normally only after every accepted request has received a response. The client therefore
/// knows that a request without a response was not executed.
pub(super) struct PipelineResponseStream<S, R>
where
    S: Stream<Item = Result<pb::PipelineRequest, Status>> + Unpin,
{
    handler: Arc<RequestHandler>,
    request_source: RequestSource,
    caller: Caller,
    /// The request stream, or `None` once the client has closed it.
    request_stream: Option<S>,
    unstarted_requests: RequestQueue,
    /// The monotonic time at which the current turn began, or `None` between turns.
    turn_started_at: Option<Duration>,
    /// Whether the admission gate has granted the current turn.
    is_admitted: bool,
    awaited_turn: Option<Turn>,
    /// The monotonic time at which the first turn ended that left responses in `response_batch`.
    responses_held_since: Option<Duration>,
    held_request_timer: Option<Pin<Box<Sleep>>>,
    in_flight_requests: FuturesUnordered<BoxFuture<'static, pb::PipelineReply>>,
    shutdown_listener: ShutdownListener,
    /// Tracks the memory that the stream's buffered messages use. `None` on streams between nodes.
    pub(super) memory_meter: Option<Arc<StreamMemoryTracker>>,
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
        let unstarted_requests = RequestQueue::default();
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
            turn_started_at: None,
            is_admitted: false,
            awaited_turn: None,
            responses_held_since: None,
            held_request_timer: None,
            response_batch,
        }
    }

    /// Queues the messages that have arrived, as far as the queue has room.
    fn read_requests(&mut self, cx: &mut Context<'_>, now: Duration) -> Result<(), Status> {
        // Another node's messages have no memory meter to limit them, so they are read one at a time.
        let meter = self.memory_meter.as_deref();
        let requests_max = meter.map_or(1, |_| self.handler.pipeline_size_and_request_limits().1);
        let has_spare_memory = || meter.is_some_and(|meter| meter.account().has_spare_memory());
        let is_blocked = self.is_blocked_by_disk();
        let mut read_bytes = 0;
        while let Some(requests) = &mut self.request_stream {
            if !self.unstarted_requests.has_room(requests_max, is_blocked, has_spare_memory) {
                // Another node has admitted its requests, and sends only those whose clients still wait.
                if meter.is_some() {
                    self.unstarted_requests.record_full(now);
                }
                break;
            }
            if read_bytes >= READ_BYTES_PER_TURN_MAX {
                cx.waker().wake_by_ref();
                break;
            }
            match requests.poll_next_unpin(cx) {
                Poll::Ready(Some(message)) => {
                    read_bytes += meter.map_or(0, StreamMemoryTracker::last_message_bytes);
                    self.unstarted_requests.push(message?.calls, now, meter);
                    self.shutdown_listener.reset_idle_timer();
                }
                Poll::Ready(None) => self.request_stream = None,
                Poll::Pending => {
                    self.unstarted_requests.record_drained();
                    break;
                }
            }
        }
        if is_blocked {
            self.unstarted_requests.promote_logouts();
        }
        Ok(())
    }

    fn is_blocked_by_disk(&self) -> bool {
        let engine = &self.handler.coordinator.engine;
        !self.in_flight_requests.is_empty()
            && !self.unstarted_requests.is_empty()
            && (engine.monitor().is_disk_stalled() || engine.monitor().are_reads_stalled())
    }

    /// Returns whether the oldest queued request may start or be rejected now.
    fn may_take_next_request(&self, in_flight_max: usize, now: Duration) -> bool {
        let queue = &self.unstarted_requests;
        // Logouts have their own places, because the other requests may be waiting for a stalled disk.
        let in_flight_max = if queue.is_oldest_a_logout() { 2 * in_flight_max } else { in_flight_max };
        if queue.is_empty() || self.in_flight_requests.len() >= in_flight_max {
            return false;
        }
        // While the disk is behind, requests wait in the queue, where they can still be rejected at no cost.
        self.in_flight_requests.is_empty()
            || !self.handler.coordinator.engine.monitor().has_disk_backlog()
            || queue.is_oldest_a_logout()
            || queue.has_oldest_waited_too_long(now)
    }

    /// Returns whether the admission gate lets the stream take its next request. A rejection needs no turn.
    fn poll_gate(&mut self, cx: &mut Context<'_>, now: Duration) -> bool {
        let queue = &self.unstarted_requests;
        if self.is_admitted
            || self.request_source == RequestSource::Peer
            || queue.has_oldest_waited_too_long(now)
        {
            return true;
        }
        let gate = &self.handler.coordinator.gate;
        if self.awaited_turn.is_none() && !gate.try_enter() {
            let lane = if queue.is_oldest_a_logout() { Lane::Urgent } else { Lane::Existing };
            self.awaited_turn = Some(gate.enqueue(lane, None));
        }
        self.awaited_turn.take_if(|turn| Pin::new(turn).poll(cx).is_ready());
        self.is_admitted = self.awaited_turn.is_none();
        self.is_admitted
    }

    fn take_response_message(&mut self) -> Option<R::Message> {
        self.responses_held_since = None;
        if self.response_batch.size_bytes() == 0 {
            return None;
        }
        self.response_batch.take_message(self.is_congested())
    }

    fn is_congested(&self) -> bool {
        if self.unstarted_requests.is_empty() && self.in_flight_requests.is_empty() {
            return false;
        }
        let RequestHandler { coordinator, replication, .. } = &*self.handler;
        let now = coordinator.env.clock.monotonic();
        let is_long_ago = |since| now >= since + CONGESTION_DELAY;
        // Another node's requests are never forwarded again, so two nodes cannot echo each other's reports.
        let may_wait_for_peer = self.request_source != RequestSource::Peer;
        self.unstarted_requests.oldest_arrival().is_some_and(is_long_ago)
            || !self.in_flight_requests.is_empty()
                && (may_wait_for_peer && replication.is_forwarding_congested(now)
                    || coordinator.engine.monitor().writes_stalled_since().is_some_and(is_long_ago))
    }

    /// Starts the next queued request, and returns its response if it completed immediately. Returns `None`
    /// in two cases: the request is still in flight, or it was a read whose response was written directly to
    /// `response_batch`.
    fn start_next_request(&mut self, cx: &mut Context<'_>, now: Duration) -> Option<pb::PipelineReply> {
        let is_logout = self.unstarted_requests.is_oldest_a_logout();
        let DequeuedRequest { request, has_waited_too_long, memory_guard } =
            self.unstarted_requests.pop(now)?;
        let pb::PipelineCall { id, timeout_ms, call, traceparent } = request;
        let with_id = move |reply| pb::PipelineReply { id, reply: Some(reply) };
        let Some(mut call) = call else {
            let failure =
                Failure::invalid_field("call", "one of the request types in sojourn.session.v1.PipelineCall");
            return Some(with_id(convert::error_reply(failure)));
        };
        let handler = &self.handler;
        let (method, namespace) = convert::take_method_and_namespace(&mut call);
        if has_waited_too_long {
            handler.coordinator.gate.record_overload(now);
            let failure = AdmissionGate::rejection();
            return Some(with_id(convert::error_reply(
                handler.request_service.record_rejection(method, failure),
            )));
        }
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
        let mut running: BoxFuture<'static, pb::PipelineReply> = Box::pin(async move {
            let _memory_guard = memory_guard;
            with_id(handler.finish_request(&permit, pending, timeout).instrument(span).await)
        });
        // Poll once now, so that a request which completes without waiting never enters the in-flight set.
        match running.as_mut().poll(cx) {
            Poll::Ready(reply) => Some(reply),
            Poll::Pending => {
                if is_logout {
                    let account = self.memory_meter.as_deref().map(StreamMemoryTracker::account);
                    running = self.handler.pipeline_logouts.run(running, account);
                }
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
            if !this.in_flight_requests.is_empty()
                && let Poll::Ready(Some(reply)) = this.in_flight_requests.poll_next_unpin(cx)
            {
                this.response_batch.push(reply);
                continue;
            }
            let now = this.handler.coordinator.env.clock.monotonic();
            let is_new_turn = this.turn_started_at.is_none();
            this.is_admitted &= !is_new_turn;
            let turn_ends_at = *this.turn_started_at.get_or_insert(now) + TURN_DURATION;
            if now >= turn_ends_at && !this.unstarted_requests.is_empty() {
                let held_since = *this.responses_held_since.get_or_insert(now);
                if now >= held_since + RESPONSE_BATCHING_TIME_MAX
                    && let Some(message) = this.take_response_message()
                {
                    return Poll::Ready(Some(Ok(message)));
                }
                this.turn_started_at = None;
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            if (is_new_turn || !this.may_take_next_request(in_flight_max, now))
                && let Err(status) = this.read_requests(cx, now)
            {
                return Poll::Ready(Some(Err(status)));
            }
            if !this.may_take_next_request(in_flight_max, now) {
                this.turn_started_at = None;
                break;
            }
            if !this.poll_gate(cx, now) {
                this.turn_started_at = None;
                return this
                    .take_response_message()
                    .map_or(Poll::Pending, |message| Poll::Ready(Some(Ok(message))));
            }
            if let Some(reply) = this.start_next_request(cx, now) {
                this.response_batch.push(reply);
            }
        }
        if let Some(message) = this.take_response_message() {
            return Poll::Ready(Some(Ok(message)));
        }
        if !this.unstarted_requests.is_empty() {
            // The disk can catch up while this stream's own requests keep waiting, for example for another region.
            let timer =
                this.held_request_timer.insert(Box::pin(tokio::time::sleep(HELD_REQUEST_CHECK_INTERVAL)));
            if timer.as_mut().poll(cx).is_ready() {
                cx.waker().wake_by_ref();
            }
            return Poll::Pending;
        }
        if !this.in_flight_requests.is_empty() {
            return Poll::Pending;
        }
        if this.request_stream.is_none() {
            Poll::Ready(None)
        } else {
            this.shutdown_listener.poll_should_close(cx).map(|()| None)
        }
    }
}
