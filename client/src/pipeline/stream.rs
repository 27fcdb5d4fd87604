//! A pipeline: one gRPC stream that carries the requests of many callers, without a separate task per
//! request.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Waker;

use parking_lot::Mutex;
use prost::Message;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_proto::session::v1::{PipelineCall, PipelineReply, PipelineResponse};
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout_at};

use super::error::{
    PipelineError, PipelineResult, node_overloaded_error, node_restarted_error, queue_full_error,
    request_too_large_error,
};
use super::limits::PipelineLimits;
use super::state::{InFlightRequestSlot, PipelineState, QueuedRequest};
use super::window::{RequestWindow, WindowError};
use crate::error::Error;
use crate::trace;

/// Multiplexes requests over one gRPC stream, and matches responses to their callers. No method holds a lock
/// across an `await`.
pub(crate) struct Pipeline {
    limits: PipelineLimits,
    window: RequestWindow,
    state: Mutex<PipelineState>,
    close_signal: Notify,
    received_response_count: AtomicU64,
}

/// The next action for the task that writes to the stream.
pub(super) enum StreamWriterAction {
    SendBatch(Vec<PipelineCall>),
    WaitForRequest,
    EndStream,
}

impl Pipeline {
    pub(crate) fn new(limits: PipelineLimits) -> Arc<Self> {
        Arc::new(Self {
            limits,
            window: RequestWindow::new(limits.in_flight_requests_max),
            state: Mutex::default(),
            close_signal: Notify::new(),
            received_response_count: AtomicU64::new(0),
        })
    }

    /// Sends a request and waits for its response until `deadline`. `timeout_ms` is the server-side timeout.
    /// A request that times out or is dropped while still queued is never sent.
    ///
    /// If `required_incarnation` is set, the request is sent only if the node still has that incarnation (a
    /// number that increases at each restart). A restarted node would not recognize a retried write, and
    /// would apply it again.
    pub(crate) async fn send_request(
        &self,
        call: Option<Call>,
        required_incarnation: Option<u64>,
        timeout_ms: u32,
        deadline: Instant,
    ) -> PipelineResult {
        let _permit =
            self.window.acquire(deadline, matches!(call, Some(Call::Revoke(_)))).await.map_err(|error| {
                match error {
                    WindowError::Closed => PipelineError::NotExecuted(self.close_error()),
                    WindowError::DeadlineExceeded => PipelineError::NotExecuted(Error::DeadlineExceeded),
                    WindowError::NodeOverloaded => PipelineError::Shed(node_overloaded_error()),
                }
            })?;
        let (mut guard, response) = self.enqueue_request(required_incarnation, call, timeout_ms)?;
        match timeout_at(deadline, response).await {
            Ok(response) => {
                guard.cancel_on_drop = false;
                response.unwrap_or_else(|_| Err(PipelineError::OutcomeUnknown(self.close_error())))
            }
            Err(_) if guard.cancel_and_check_if_sent() => {
                Err(PipelineError::OutcomeUnknown(Error::DeadlineExceeded))
            }
            Err(_) => Err(PipelineError::NotExecuted(Error::DeadlineExceeded)),
        }
    }

    /// Returns true if the pipeline accepts no more requests.
    pub(crate) fn is_closed(&self) -> bool {
        self.window.is_closed()
    }

    /// Records the node's incarnation (restart counter), which the node reports when it accepts the stream.
    /// Fails any queued retry of a write that was first sent before the node restarted.
    pub(crate) fn set_node_incarnation(&self, incarnation: Option<u64>) {
        let mut state = self.state.lock();
        state.node_incarnation = incarnation;
        let stale = state.cancel_requests_for_restarted_node();
        drop(state);
        for response_tx in stale {
            // Sending fails only if the caller has just canceled the request.
            drop(response_tx.send(Err(PipelineError::NotExecuted(node_restarted_error()))));
        }
    }

    /// Returns the node's incarnation, a number that increases each time the node restarts. Returns `None`
    /// until the stream is open, or if the node did not report one.
    pub(crate) fn node_incarnation(&self) -> Option<u64> {
        self.state.lock().node_incarnation
    }

    /// Returns the number of responses received so far. If the count rises while a request is waiting, the
    /// node is alive and only that request is slow.
    pub(crate) fn received_response_count(&self) -> u64 {
        self.received_response_count.load(Ordering::Relaxed)
    }

    /// Waits until the stream is closed.
    pub(crate) async fn wait_until_closed(&self) {
        self.close_signal.notified().await;
    }

    /// Closes the pipeline after its stream broke, and fails all current and future requests. Requests that
    /// were already sent fail with `OutcomeUnknown`, because the node may have executed them.
    pub(crate) fn abort(&self, error: Error) {
        self.fail_all_requests(error, PipelineError::OutcomeUnknown);
    }

    /// Closes the pipeline after the node ended the stream cleanly, and fails the remaining requests with
    /// `NotExecuted`. They cannot have run, because a node responds to every request that it accepted before
    /// it ends a stream.
    pub(crate) fn close_and_fail_as_not_executed(&self, error: Error) {
        self.fail_all_requests(error, PipelineError::NotExecuted);
    }

    fn fail_all_requests(&self, error: Error, error_if_sent: fn(Error) -> PipelineError) {
        self.window.close();
        let mut state = self.state.lock();
        if state.close_error.is_some() {
            return;
        }
        state.close_error = Some(error.clone());
        (state.send_queue, state.send_queue_bytes) = (VecDeque::new(), 0);
        let slots = std::mem::take(&mut state.request_slots);
        let waker = state.writer_waker.take();
        drop(state);
        for InFlightRequestSlot { is_sent, response_tx, .. } in slots {
            let failure = if is_sent { error_if_sent } else { PipelineError::NotExecuted };
            if let Some(response_tx) = response_tx {
                // Sending fails only if the caller has just canceled the request.
                drop(response_tx.send(Err(failure(error.clone()))));
            }
        }
        wake_writer(waker);
        // `notify_one` stores a permit, so the stream's task sees the signal even if it is not waiting yet.
        self.close_signal.notify_one();
    }

    /// Delivers each response to the caller that waits for it. Responses to canceled requests are dropped.
    pub(crate) fn dispatch_responses(&self, message: PipelineResponse) {
        let PipelineResponse { replies, congested } = message;
        // Responses to canceled requests count too. Under a heavy overload, there may be no others.
        if congested || replies.iter().any(is_overload_rejection) {
            self.window.shrink(replies.len());
        } else {
            self.window.grow(replies.len());
        }
        self.received_response_count.fetch_add(replies.len() as u64, Ordering::Relaxed);
        let mut matched = Vec::with_capacity(replies.len());
        let mut state = self.state.lock();
        for PipelineReply { id, reply } in replies {
            matched.extend(state.release_slot(id).zip(reply));
        }
        // Release the lock before waking the callers, which need it to queue their next requests.
        drop(state);
        for (response_tx, reply) in matched {
            // Sending fails only if the caller has just canceled the request.
            drop(response_tx.send(Ok(reply)));
        }
    }

    /// Returns what the task that writes to the gRPC request stream must do next: send a batch, wait, or end
    /// the stream. If no request is queued, registers `waker` to be woken by the next one.
    pub(super) fn next_writer_action(&self, waker: &Waker) -> StreamWriterAction {
        let mut state = self.state.lock();
        if state.close_error.is_some() {
            return StreamWriterAction::EndStream;
        }
        let calls = state.take_batch(&self.limits);
        if calls.is_empty() {
            state.writer_waker = Some(waker.clone());
            return StreamWriterAction::WaitForRequest;
        }
        StreamWriterAction::SendBatch(calls)
    }

    fn enqueue_request(
        &self,
        required_node_incarnation: Option<u64>,
        call: Option<Call>,
        timeout_ms: u32,
    ) -> Result<(RequestCancelGuard<'_>, oneshot::Receiver<PipelineResult>), PipelineError> {
        let (sender, receiver) = oneshot::channel();
        let traceparent = trace::current_traceparent();
        // The real ID is assigned under the lock. `u64::MAX` has the longest encoding, so the size is never
        // underestimated.
        let mut request = PipelineCall { id: u64::MAX, timeout_ms, call, traceparent };
        let size_bytes = request.encoded_len();
        if size_bytes > self.limits.request_bytes_max {
            return Err(PipelineError::NotExecuted(request_too_large_error(
                size_bytes,
                self.limits.request_bytes_max,
            )));
        }
        let mut state = self.state.lock();
        if let Some(error) = &state.close_error {
            return Err(PipelineError::NotExecuted(error.clone()));
        }
        if state.has_node_incarnation_changed(required_node_incarnation) {
            return Err(PipelineError::NotExecuted(node_restarted_error()));
        }
        if !state.try_make_queue_space(size_bytes, self.limits.send_queue_bytes_max) {
            return Err(PipelineError::NotExecuted(queue_full_error(self.limits.send_queue_bytes_max)));
        }
        request.id = state.reserve_slot(sender);
        let guard = RequestCancelGuard { pipeline: self, request_id: request.id, cancel_on_drop: true };
        state.send_queue_bytes += size_bytes;
        state.send_queue.push_back(QueuedRequest { request, size_bytes, required_node_incarnation });
        let waker = state.writer_waker.take();
        drop(state);
        wake_writer(waker);
        Ok((guard, receiver))
    }

    fn close_error(&self) -> Error {
        self.state.lock().close_error.clone().unwrap_or_else(|| Error::unavailable("the stream is closed"))
    }
}

/// A guard that cancels a request if the future that awaits its response is dropped.
struct RequestCancelGuard<'p> {
    pipeline: &'p Pipeline,
    request_id: u64,
    cancel_on_drop: bool,
}

impl RequestCancelGuard<'_> {
    /// Cancels the request, and returns true if it may already have been sent. The check and the cancellation
    /// happen under one lock, so an unsent request cannot be sent afterward.
    fn cancel_and_check_if_sent(mut self) -> bool {
        self.cancel_on_drop = false;
        let mut state = self.pipeline.state.lock();
        // A released slot means that the request completed or the pipeline closed concurrently. Assume that
        // the request was sent.
        let sent = state.find_in_flight_request(self.request_id).is_none_or(|slot| slot.is_sent);
        drop(state.release_slot(self.request_id));
        sent
    }
}

impl Drop for RequestCancelGuard<'_> {
    fn drop(&mut self) {
        if self.cancel_on_drop {
            drop(self.pipeline.state.lock().release_slot(self.request_id));
        }
    }
}

fn is_overload_rejection(response: &PipelineReply) -> bool {
    matches!(&response.reply, Some(Reply::Error(error)) if error.reason == "OVERLOADED")
}

fn wake_writer(waker: Option<Waker>) {
    if let Some(waker) = waker {
        waker.wake();
    }
}
