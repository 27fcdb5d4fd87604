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

/// Beyond this size, further messages are read only for their timeouts. Flow control then slows the client down.
const READ_AHEAD_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(super) struct RequestQueue {
    /// Every message has at least one request left.
    messages: VecDeque<QueuedMessage>,
    request_count: usize,
    message_bytes: usize,
    unread: Option<UnreadMessages>,
}

/// The messages that may be waiting in the flow-control window, because the queue had no room for them.
struct UnreadMessages {
    since: Duration,
    /// A late request proves that the stream is behind, and was not merely kept full by a bulk load. Until this time or
    /// until all messages are read, they count as having arrived at `since`.
    are_late_until: Option<Duration>,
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

    /// Returns whether another message may be read. Requests with a timeout are read ahead for as long as the node
    /// `has_spare_memory`, because their wait is unknown until then.
    pub(super) fn has_room(&self, requests_max: usize, has_spare_memory: impl FnOnce() -> bool) -> bool {
        let newest = self.messages.back().and_then(|message| message.requests.as_slice().last());
        self.request_count < requests_max && self.message_bytes < READ_AHEAD_BYTES_MAX
            || newest.is_some_and(|request| request.timeout_ms > 0) && has_spare_memory()
    }

    /// Records that reading has stopped for lack of room.
    pub(super) fn record_full(&mut self, now: Duration) {
        self.unread.get_or_insert(UnreadMessages { since: now, are_late_until: None });
    }

    /// Records that every message has been read.
    pub(super) fn record_drained(&mut self) {
        self.unread = None;
    }

    /// Queues the requests of the last message that `meter` has counted.
    pub(super) fn push(
        &mut self,
        requests: Vec<pb::PipelineCall>,
        now: Duration,
        meter: Option<&StreamMemoryTracker>,
    ) {
        if requests.is_empty() {
            return;
        }
        // Otherwise, a client that refills the window after every rejection would never be served again.
        self.unread.take_if(|unread| unread.are_late_until.is_some_and(|until| now >= until));
        let late_unread = self.unread.as_ref().filter(|unread| unread.are_late_until.is_some());
        let arrived_at = late_unread.map_or(now, |unread| unread.since);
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
        if has_waited_too_long && let Some(unread) = &mut self.unread {
            unread.are_late_until.get_or_insert(now + Duration::from_millis(request.timeout_ms.into()) / 2);
        }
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
        assert!(queue.has_room(6, || false) && !queue.has_room(5, || false));
        let popped = std::iter::from_fn(|| queue.pop(Duration::from_millis(300)));
        let verdicts: Vec<bool> = popped.map(|request| request.has_waited_too_long).collect();
        assert_eq!(verdicts, [true, false, false, false, false]);
        assert!(queue.is_empty() && queue.has_room(1, || false));
    }

    fn reads(timeout_ms: u32) -> Vec<pb::PipelineCall> {
        vec![pb::PipelineCall {
            call: Some(Call::Get(pb::GetRequest::default())),
            timeout_ms,
            ..Default::default()
        }]
    }

    #[test]
    fn spare_memory_is_used_only_for_requests_with_a_timeout() {
        let mut queue = RequestQueue::default();
        queue.push(reads(0), Duration::ZERO, None);
        assert!(!queue.has_room(1, || true));
        queue.push(reads(1_000), Duration::ZERO, None);
        assert!(queue.has_room(1, || true) && !queue.has_room(1, || false));
    }

    /// Returns whether a request that is read at `read_ms` is late after another `wait_ms`.
    fn is_late(queue: &mut RequestQueue, read_ms: u64, wait_ms: u64) -> bool {
        queue.push(reads(1_000), Duration::from_millis(read_ms), None);
        queue.record_full(Duration::from_millis(read_ms));
        queue.pop(Duration::from_millis(read_ms + wait_ms)).unwrap().has_waited_too_long
    }

    #[test]
    fn unread_requests_are_late_only_behind_a_late_one() {
        let mut queue = RequestQueue::default();
        assert!(!is_late(&mut queue, 0, 200) && !is_late(&mut queue, 5_000, 200), "a bulk load only waits");
        assert!(is_late(&mut queue, 6_000, 300) && is_late(&mut queue, 6_300, 0));
        assert!(!is_late(&mut queue, 6_800, 0), "a window that never drains is served again");
        assert!(is_late(&mut queue, 7_000, 300));
        queue.record_drained();
        assert!(!is_late(&mut queue, 7_300, 0));
    }
}
