//! A pipeline's bookkeeping: the callers that wait for responses, and the queue of unsent requests.

use std::collections::VecDeque;
use std::task::Waker;

use sojourn_proto::session::v1::PipelineCall;
use tokio::sync::oneshot;

use super::error::PipelineResult;
use super::limits::PipelineLimits;
use crate::error::Error;

/// The mutable state of one multiplexed request stream: its requests in flight and its send queue.
#[derive(Default)]
pub(super) struct PipelineState {
    pub(super) request_slots: Vec<InFlightRequestSlot>,
    pub(super) free_slot_indexes: Vec<u32>,
    pub(super) send_queue: VecDeque<QueuedRequest>,
    pub(super) send_queue_bytes: usize,
    pub(super) writer_waker: Option<Waker>,
    pub(super) close_error: Option<Error>,
    /// The node's incarnation, a number that increases each time the node restarts. `None` until the stream
    /// opens, or if the node does not report one.
    pub(super) node_incarnation: Option<u64>,
}

/// A reusable slot that tracks one request in flight.
///
/// A request ID combines the slot's index and its reuse count. A late response therefore cannot reach another
/// caller that has reused the slot.
#[derive(Default)]
pub(super) struct InFlightRequestSlot {
    pub(super) reuse_count: u32,
    pub(super) is_sent: bool,
    pub(super) response_tx: Option<oneshot::Sender<PipelineResult>>,
}

pub(super) struct QueuedRequest {
    pub(super) request: PipelineCall,
    pub(super) size_bytes: usize,
    /// The incarnation (restart counter) that the node must still have for this request to be sent. It is set
    /// on a retried write, which a restarted node would apply a second time.
    pub(super) required_node_incarnation: Option<u64>,
}

impl PipelineState {
    /// Stores a new request's response sender in a free slot. Returns the request ID, which matches the
    /// node's response to that slot.
    pub(super) fn reserve_slot(&mut self, response_tx: oneshot::Sender<PipelineResult>) -> u64 {
        let index = self.free_slot_indexes.pop().unwrap_or_else(|| {
            self.request_slots.push(InFlightRequestSlot::default());
            // The number of slots is bounded by `in_flight_max`, at most 2^20.
            (self.request_slots.len() - 1) as u32
        });
        let slot = &mut self.request_slots[index as usize];
        (slot.is_sent, slot.response_tx) = (false, Some(response_tx));
        u64::from(slot.reuse_count) << 32 | u64::from(index)
    }

    pub(super) fn find_in_flight_request(&mut self, id: u64) -> Option<&mut InFlightRequestSlot> {
        let generation = (id >> 32) as u32;
        let index = id as u32;
        self.request_slots
            .get_mut(index as usize)
            .filter(|slot| slot.reuse_count == generation && slot.response_tx.is_some())
    }

    pub(super) fn release_slot(&mut self, id: u64) -> Option<oneshot::Sender<PipelineResult>> {
        let slot = self.find_in_flight_request(id)?;
        slot.reuse_count = slot.reuse_count.wrapping_add(1);
        let response_tx = slot.response_tx.take();
        self.free_slot_indexes.push(id as u32);
        response_tx
    }

    /// Returns true if `required_incarnation` differs from the node's current incarnation, which means that
    /// the node has restarted. Returns false if either is `None`.
    pub(super) fn has_node_incarnation_changed(&self, required_incarnation: Option<u64>) -> bool {
        required_incarnation
            .zip(self.node_incarnation)
            .is_some_and(|(required, incarnation)| required != incarnation)
    }

    /// Cancels each queued retry of a write whose server has restarted since the first attempt. Returns the
    /// response channels of those writes, so that the caller can report the failure.
    pub(super) fn cancel_requests_for_restarted_node(&mut self) -> Vec<oneshot::Sender<PipelineResult>> {
        let stale = self
            .send_queue
            .iter()
            .filter(|queued| self.has_node_incarnation_changed(queued.required_node_incarnation));
        let stale: Vec<u64> = stale.map(|queued| queued.request.id).collect();
        // The requests stay in the queue, but `take_batch` skips any request whose slot was released.
        stale.into_iter().filter_map(|id| self.release_slot(id)).collect()
    }

    /// Returns true if the send queue has space for a request of size `bytes`. If the queue is full, first
    /// drops the requests that were canceled.
    pub(super) fn try_make_queue_space(&mut self, bytes: usize, bytes_max: usize) -> bool {
        if self.send_queue_bytes + bytes > bytes_max {
            let queue = std::mem::take(&mut self.send_queue);
            self.send_queue = queue
                .into_iter()
                .filter(|queued| self.find_in_flight_request(queued.request.id).is_some())
                .collect();
            self.send_queue_bytes = self.send_queue.iter().map(|queued| queued.size_bytes).sum();
        }
        self.send_queue_bytes + bytes <= bytes_max
    }

    /// Dequeues as many requests as fit into one message, and marks them as sent. Canceled requests are
    /// dropped.
    pub(super) fn take_batch(&mut self, limits: &PipelineLimits) -> Vec<PipelineCall> {
        let mut calls = Vec::new();
        let mut bytes = 0;
        while let Some(queued) = self.send_queue.front() {
            let full = calls.len() >= limits.requests_per_batch_max
                || bytes + queued.size_bytes > limits.batch_bytes_max;
            // A request larger than `batch_bytes_max` is sent in a batch of its own, so that it cannot block
            // the queue.
            if full && !calls.is_empty() {
                break;
            }
            let Some(queued) = self.send_queue.pop_front() else { break };
            self.send_queue_bytes -= queued.size_bytes;
            let Some(slot) = self.find_in_flight_request(queued.request.id) else { continue };
            slot.is_sent = true;
            bytes += queued.size_bytes;
            calls.push(queued.request);
        }
        calls
    }
}
