//! The requests of one `Pipeline` stream that have arrived but not started.
//!
//! An overloaded node that served requests in order would serve each one after its client had given up. The
//! stream therefore reads ahead and notes when requests arrived, so that those that have waited too long can be
//! rejected without doing their work.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use sojourn_base::transport::{BufferMemoryGuard, StreamMemoryTracker};
use sojourn_proto::session::v1 as pb;
use sojourn_service::internal::admission::BACKLOG_TIMEOUT_DIVISOR;

/// No further message is read once the queued messages have this size. Flow control then slows the client down.
const READ_AHEAD_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(super) struct RequestQueue {
    /// Every message has at least one request left.
    messages: VecDeque<QueuedMessage>,
    request_count: usize,
    message_bytes: usize,
}

struct QueuedMessage {
    requests: std::vec::IntoIter<pb::PipelineCall>,
    arrived_at: Duration,
    encoded_bytes: usize,
    memory_guard: Option<Arc<BufferMemoryGuard>>,
}

pub(super) struct DequeuedRequest {
    pub(super) request: pb::PipelineCall,
    pub(super) has_waited_too_long: bool,
    /// Counts the request's whole message toward the stream's memory usage, because any one request keeps that
    /// message in memory.
    pub(super) memory_guard: Option<Arc<BufferMemoryGuard>>,
}

impl RequestQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Returns the monotonic time at which the oldest request arrived.
    pub(super) fn oldest_arrival(&self) -> Option<Duration> {
        self.messages.front().map(|message| message.arrived_at)
    }

    /// Returns whether another message may be read.
    pub(super) fn has_room(&self, requests_max: usize) -> bool {
        self.request_count < requests_max && self.message_bytes < READ_AHEAD_BYTES_MAX
    }

    /// Queues the requests of the last message that `meter` has counted.
    pub(super) fn push(
        &mut self,
        requests: Vec<pb::PipelineCall>,
        arrived_at: Duration,
        meter: Option<&StreamMemoryTracker>,
    ) {
        if requests.is_empty() {
            return;
        }
        self.request_count += requests.len();
        let encoded_bytes = meter.map_or(0, StreamMemoryTracker::last_message_bytes);
        self.message_bytes += encoded_bytes;
        let memory_guard = meter.map(|meter| Arc::new(meter.count_last_message_as_buffered()));
        let requests = requests.into_iter();
        self.messages.push_back(QueuedMessage { requests, arrived_at, encoded_bytes, memory_guard });
    }

    /// Returns whether the oldest request should be rejected. That never applies to a logout, or to a request
    /// without a timeout, whose client relies on flow control.
    pub(super) fn has_oldest_waited_too_long(&self, now: Duration) -> bool {
        let Some(message) = self.messages.front() else { return false };
        let Some(request) = message.requests.as_slice().first() else { return false };
        let allowed = Duration::from_millis(request.timeout_ms.into()) / BACKLOG_TIMEOUT_DIVISOR;
        request.timeout_ms > 0
            && now.saturating_sub(message.arrived_at) > allowed
            && !self.is_oldest_a_logout()
    }

    pub(super) fn is_oldest_a_logout(&self) -> bool {
        let oldest = self.messages.front().and_then(|message| message.requests.as_slice().first());
        matches!(oldest, Some(pb::PipelineCall { call: Some(pb::pipeline_call::Call::Revoke(_)), .. }))
    }

    pub(super) fn pop(&mut self, now: Duration) -> Option<DequeuedRequest> {
        let has_waited_too_long = self.has_oldest_waited_too_long(now);
        let message = self.messages.front_mut()?;
        let request = message.requests.next()?;
        let memory_guard = message.memory_guard.clone();
        self.request_count -= 1;
        if message.requests.len() == 0 {
            self.message_bytes -= message.encoded_bytes;
            self.messages.pop_front();
        }
        Some(DequeuedRequest { request, has_waited_too_long, memory_guard })
    }
}

#[cfg(test)]
mod tests {
    use pb::pipeline_call::Call;

    use super::*;

    #[test]
    fn only_requests_that_used_a_quarter_of_their_timeout_have_waited_too_long() {
        let request =
            |call, timeout_ms| pb::PipelineCall { call: Some(call), timeout_ms, ..Default::default() };
        let get = |timeout_ms| request(Call::Get(pb::GetRequest::default()), timeout_ms);
        let logout = request(Call::Revoke(pb::RevokeRequest::default()), 100);
        let mut queue = RequestQueue::default();
        queue.push(vec![get(1_000), get(1_200), get(0), logout], Duration::ZERO, None);
        queue.push(Vec::new(), Duration::ZERO, None);
        queue.push(vec![get(1_000)], Duration::from_millis(100), None);
        assert!(queue.has_room(6) && !queue.has_room(5));
        let popped = std::iter::from_fn(|| queue.pop(Duration::from_millis(300)));
        let verdicts: Vec<bool> = popped.map(|request| request.has_waited_too_long).collect();
        assert_eq!(verdicts, [true, false, false, false, false]);
        assert!(queue.is_empty() && queue.has_room(1));
    }
}
