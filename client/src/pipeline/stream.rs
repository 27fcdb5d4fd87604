//! A pipeline stream, which many callers share without a separate task per request.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Waker;

use parking_lot::Mutex;
use prost::Message;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_proto::session::v1::{PipelineCall, PipelineReply};
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::time::{Instant, timeout_at};

use super::state::{Slot, State, Waiting};
use crate::error::{Details, Error};
use crate::trace;

/// The size and concurrency limits of one pipeline stream.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// The maximum number of requests in flight.
    pub(crate) in_flight_max: usize,
    /// The maximum size of the send queue, in bytes.
    pub(crate) queue_bytes_max: usize,
    /// The maximum size of one request, in bytes.
    pub(crate) call_bytes_max: usize,
    /// The maximum number of requests in one message.
    pub(crate) batch_calls_max: usize,
    /// The maximum size of one message, in bytes. A larger request is sent on its own.
    pub(crate) batch_bytes_max: usize,
}

/// The reason why a request got no response.
#[derive(Clone, Debug)]
pub(crate) enum Failure {
    /// The request had no effect. It was never sent, or the node did not accept it.
    NotDone(Error),
    /// The request was sent, and the node may have executed it.
    Unknown(Error),
}

pub(super) type Answer = Result<Reply, Failure>;

/// Multiplexes requests over one stream, and matches responses to their callers. It never holds a lock across
/// an await.
pub(crate) struct Pipeline {
    limits: Limits,
    permits: Semaphore,
    state: Mutex<State>,
    stop: Notify,
    answers: AtomicU64,
}

/// The next action for the task that writes to the stream.
pub(super) enum Next {
    /// Send this batch of requests.
    Send(Vec<PipelineCall>),
    /// Wait until a request is queued.
    Wait,
    /// End the stream.
    End,
}

impl Pipeline {
    pub(crate) fn new(limits: Limits) -> Arc<Self> {
        Arc::new(Self {
            limits,
            permits: Semaphore::new(limits.in_flight_max),
            state: Mutex::default(),
            stop: Notify::new(),
            answers: AtomicU64::new(0),
        })
    }

    /// Sends a request and waits for its response until `deadline`. `timeout_ms` is the timeout that the node
    /// applies. A request that times out or is dropped while still queued is never sent.
    ///
    /// If `required_incarnation` is set, only that incarnation of the node receives the request. A restarted
    /// node would not recognize a retried write, and would apply it again.
    pub(crate) async fn call(
        &self,
        call: Call,
        only_for: Option<u32>,
        timeout_ms: u32,
        give_up_at: Instant,
    ) -> Answer {
        let _permit = match timeout_at(give_up_at, self.permits.acquire()).await {
            Ok(Ok(permit)) => permit,
            Ok(Err(_)) => return Err(Failure::NotDone(self.closed_because())),
            Err(_) => return Err(Failure::NotDone(Error::DeadlineExceeded)),
        };
        let (mut ticket, answer) = self.enqueue(only_for, call, timeout_ms)?;
        match timeout_at(give_up_at, answer).await {
            Ok(answer) => {
                ticket.armed = false;
                answer.unwrap_or_else(|_| Err(Failure::Unknown(self.closed_because())))
            }
            Err(_) if ticket.give_up() => Err(Failure::Unknown(Error::DeadlineExceeded)),
            Err(_) => Err(Failure::NotDone(Error::DeadlineExceeded)),
        }
    }

    /// Returns true if the pipeline accepts no more requests.
    pub(crate) fn is_closed(&self) -> bool {
        self.permits.is_closed()
    }

    /// Records the incarnation that the node reported when it accepted the stream. Fails the queued requests
    /// that are pinned to another incarnation.
    pub(crate) fn opened(&self, incarnation: Option<u32>) {
        let mut state = self.state.lock();
        state.incarnation = incarnation;
        let late = state.take_too_late();
        drop(state);
        for answer in late {
            // Sending fails only if the caller has just canceled the request.
            drop(answer.send(Err(Failure::NotDone(started_anew()))));
        }
    }

    /// Returns the node's incarnation, if the stream is open and the node reported one.
    pub(crate) fn incarnation(&self) -> Option<u32> {
        self.state.lock().incarnation
    }

    /// Returns the number of responses received so far. A rising count distinguishes a slow request from a
    /// dead node.
    pub(crate) fn answers(&self) -> u64 {
        self.answers.load(Ordering::Relaxed)
    }

    /// Waits until the stream is closed.
    pub(crate) async fn closed(&self) {
        self.stop.notified().await;
    }

    /// Closes the pipeline after its stream broke, and fails all current and future requests. Requests that
    /// were already sent have an unknown outcome.
    pub(crate) fn close(&self, error: Error) {
        self.finish(error, Failure::Unknown);
    }

    /// Closes the pipeline after the node ended the stream cleanly. A node does that only after responding to
    /// every request that it accepted, so the remaining requests fail as not executed.
    pub(crate) fn end(&self, error: Error) {
        self.finish(error, Failure::NotDone);
    }

    fn finish(&self, error: Error, of_sent: fn(Error) -> Failure) {
        self.permits.close();
        let mut state = self.state.lock();
        if state.closed.is_some() {
            return;
        }
        state.closed = Some(error.clone());
        (state.queue, state.queue_bytes) = (VecDeque::new(), 0);
        let slots = std::mem::take(&mut state.slots);
        let waker = state.waker.take();
        drop(state);
        for Slot { sent, answer, .. } in slots {
            let failure = if sent { of_sent } else { Failure::NotDone };
            if let Some(answer) = answer {
                // Sending fails only if the caller has just canceled the request.
                drop(answer.send(Err(failure(error.clone()))));
            }
        }
        wake(waker);
        // `notify_one` stores a permit, so the stream's task sees the signal even if it is not waiting yet.
        self.stop.notify_one();
    }

    /// Delivers each response to the caller that waits for it. Responses to canceled requests are dropped.
    pub(crate) fn complete(&self, replies: Vec<PipelineReply>) {
        self.answers.fetch_add(replies.len() as u64, Ordering::Relaxed);
        let mut found = Vec::with_capacity(replies.len());
        let mut state = self.state.lock();
        for PipelineReply { id, reply } in replies {
            found.extend(state.release(id).zip(reply));
        }
        // Release the lock before waking the callers, which need it to queue their next requests.
        drop(state);
        for (answer, reply) in found {
            // Sending fails only if the caller has just canceled the request.
            drop(answer.send(Ok(reply)));
        }
    }

    /// Returns the writer's next action. If the queue is empty, registers `waker` to be woken by the next
    /// request.
    pub(super) fn next(&self, waker: &Waker) -> Next {
        let mut state = self.state.lock();
        if state.closed.is_some() {
            return Next::End;
        }
        let calls = state.take_batch(&self.limits);
        if calls.is_empty() {
            state.waker = Some(waker.clone());
            return Next::Wait;
        }
        Next::Send(calls)
    }

    fn enqueue(
        &self,
        only_for: Option<u32>,
        call: Call,
        timeout_ms: u32,
    ) -> Result<(Ticket<'_>, oneshot::Receiver<Answer>), Failure> {
        let (sender, receiver) = oneshot::channel();
        let traceparent = trace::traceparent();
        // The real ID is assigned under the lock. `u64::MAX` has the longest encoding, so the size is never
        // underestimated.
        let mut call = PipelineCall { id: u64::MAX, timeout_ms, call: Some(call), traceparent };
        let bytes = call.encoded_len();
        if bytes > self.limits.call_bytes_max {
            return Err(Failure::NotDone(too_large(bytes, self.limits.call_bytes_max)));
        }
        let mut state = self.state.lock();
        if let Some(error) = &state.closed {
            return Err(Failure::NotDone(error.clone()));
        }
        if state.is_too_late(only_for) {
            return Err(Failure::NotDone(started_anew()));
        }
        if !state.has_room(bytes, self.limits.queue_bytes_max) {
            return Err(Failure::NotDone(queue_full(self.limits.queue_bytes_max)));
        }
        call.id = state.reserve(sender);
        let ticket = Ticket { pipeline: self, id: call.id, armed: true };
        state.queue_bytes += bytes;
        state.queue.push_back(Waiting { call, bytes, only_for });
        let waker = state.waker.take();
        drop(state);
        wake(waker);
        Ok((ticket, receiver))
    }

    fn closed_because(&self) -> Error {
        self.state.lock().closed.clone().unwrap_or_else(|| Error::unavailable("the stream is closed"))
    }
}

/// A guard that cancels a request if its caller is dropped before the response arrives.
struct Ticket<'p> {
    pipeline: &'p Pipeline,
    id: u64,
    armed: bool,
}

impl Ticket<'_> {
    /// Cancels the request, and returns true if it may already have been sent. Both happen under one lock, so
    /// the request cannot be sent afterward.
    fn give_up(mut self) -> bool {
        self.armed = false;
        let mut state = self.pipeline.state.lock();
        // A released slot means that the request completed or the pipeline closed concurrently. Assume that
        // the request was sent.
        let sent = state.slot(self.id).is_none_or(|slot| slot.sent);
        drop(state.release(self.id));
        sent
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        if self.armed {
            drop(self.pipeline.state.lock().release(self.id));
        }
    }
}

fn wake(waker: Option<Waker>) {
    if let Some(waker) = waker {
        waker.wake();
    }
}

fn started_anew() -> Error {
    Error::unavailable("the node has restarted")
}

fn queue_full(bytes_max: usize) -> Error {
    let message = format!("the send queue for this node is full (limit: {bytes_max} bytes)");
    Error::Overloaded(Details::message(message))
}

fn too_large(bytes: usize, bytes_max: usize) -> Error {
    let metadata =
        [("field", "call".to_owned()), ("limit", bytes_max.to_string()), ("actual", bytes.to_string())];
    Error::LimitExceeded(Box::new(Details {
        message: format!("the request is {bytes} bytes; the limit is {bytes_max}"),
        reason: "LIMIT_EXCEEDED".to_owned(),
        metadata: metadata.map(|(name, value)| (name.to_owned(), value)).into(),
        retry_after_ms: 0,
    }))
}
