//! A pipeline's bookkeeping: the callers that wait for responses, and the queue of unsent requests.

use std::collections::VecDeque;
use std::task::Waker;

use sojourn_proto::session::v1::PipelineCall;
use tokio::sync::oneshot;

use super::stream::{Answer, Limits};
use crate::error::Error;

/// The mutable state of one pipeline stream.
#[derive(Default)]
pub(super) struct State {
    pub(super) slots: Vec<Slot>,
    pub(super) free: Vec<u32>,
    pub(super) queue: VecDeque<Waiting>,
    pub(super) queue_bytes: usize,
    pub(super) waker: Option<Waker>,
    pub(super) closed: Option<Error>,
    /// The node's incarnation. `None` until the stream opens, or if the node does not report one.
    pub(super) incarnation: Option<u32>,
}

/// The state of one request in flight.
///
/// A request ID combines the slot's index and generation. A late response therefore cannot reach another
/// caller that has reused the slot.
#[derive(Default)]
pub(super) struct Slot {
    pub(super) generation: u32,
    pub(super) sent: bool,
    pub(super) answer: Option<oneshot::Sender<Answer>>,
}

pub(super) struct Waiting {
    pub(super) call: PipelineCall,
    pub(super) bytes: usize,
    /// If set, the request may be sent only to this incarnation of the node.
    pub(super) only_for: Option<u32>,
}

impl State {
    /// Assigns a slot to a new request, and returns the request's ID.
    pub(super) fn reserve(&mut self, answer: oneshot::Sender<Answer>) -> u64 {
        let index = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot::default());
            // The number of slots is bounded by `in_flight_max`, at most 2^20.
            (self.slots.len() - 1) as u32
        });
        let slot = &mut self.slots[index as usize];
        (slot.sent, slot.answer) = (false, Some(answer));
        u64::from(slot.generation) << 32 | u64::from(index)
    }

    pub(super) fn slot(&mut self, id: u64) -> Option<&mut Slot> {
        let (generation, index) = ((id >> 32) as u32, id as u32);
        self.slots
            .get_mut(index as usize)
            .filter(|slot| slot.generation == generation && slot.answer.is_some())
    }

    pub(super) fn release(&mut self, id: u64) -> Option<oneshot::Sender<Answer>> {
        let slot = self.slot(id)?;
        slot.generation = slot.generation.wrapping_add(1);
        let answer = slot.answer.take();
        self.free.push(id as u32);
        answer
    }

    /// Returns true if a request is pinned to an incarnation other than the node's current one.
    pub(super) fn is_too_late(&self, only_for: Option<u32>) -> bool {
        only_for.zip(self.incarnation).is_some_and(|(wanted, incarnation)| wanted != incarnation)
    }

    /// Releases the queued requests that are pinned to an earlier incarnation of the node, and returns their
    /// response senders.
    pub(super) fn take_too_late(&mut self) -> Vec<oneshot::Sender<Answer>> {
        let late = self.queue.iter().filter(|waiting| self.is_too_late(waiting.only_for));
        let late: Vec<u64> = late.map(|waiting| waiting.call.id).collect();
        // The requests stay in the queue, but `take_batch` skips any request whose slot was released.
        late.into_iter().filter_map(|id| self.release(id)).collect()
    }

    /// Returns true if `bytes` more fit into the send queue. If the queue is full, first drops the requests
    /// that were canceled.
    pub(super) fn has_room(&mut self, bytes: usize, bytes_max: usize) -> bool {
        if self.queue_bytes + bytes > bytes_max {
            let queue = std::mem::take(&mut self.queue);
            self.queue = queue.into_iter().filter(|waiting| self.slot(waiting.call.id).is_some()).collect();
            self.queue_bytes = self.queue.iter().map(|waiting| waiting.bytes).sum();
        }
        self.queue_bytes + bytes <= bytes_max
    }

    /// Dequeues as many requests as fit into one message, and marks them as sent. Canceled requests are
    /// dropped.
    pub(super) fn take_batch(&mut self, limits: &Limits) -> Vec<PipelineCall> {
        let (mut calls, mut bytes) = (Vec::new(), 0);
        while let Some(waiting) = self.queue.front() {
            let full =
                calls.len() >= limits.batch_calls_max || bytes + waiting.bytes > limits.batch_bytes_max;
            // A request larger than `batch_bytes_max` is sent in a batch of its own, so that it cannot block
            // the queue.
            if full && !calls.is_empty() {
                break;
            }
            let Some(waiting) = self.queue.pop_front() else { break };
            self.queue_bytes -= waiting.bytes;
            let Some(slot) = self.slot(waiting.call.id) else { continue };
            slot.sent = true;
            bytes += waiting.bytes;
            calls.push(waiting.call);
        }
        calls
    }
}
