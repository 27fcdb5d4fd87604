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

/// Beyond this size, messages are read only with spare memory. Flow control then slows the client down.
const READ_AHEAD_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(super) struct RequestQueue {
    /// Every message has at least one request left.
    messages: VecDeque<QueuedMessage>,
    request_count: usize,
    message_bytes: usize,
    unread: Option<UnreadMessages>,
    /// Whether [`Self::promote_logouts`] may find any.
    has_new_logouts: bool,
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

fn is_logout(request: &pb::PipelineCall) -> bool {
    matches!(request.call, Some(pb::pipeline_call::Call::Revoke(_)))
}

impl RequestQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Returns the monotonic time at which the oldest request arrived.
    pub(super) fn oldest_arrival(&self) -> Option<Duration> {
        self.messages.front().map(|message| message.arrived_at)
    }

    /// Returns whether another message may be read. While the node `has_spare_memory`, it reads ahead to learn how long
    /// requests with a timeout wait, and to find the logouts of a stream that `is_blocked`.
    pub(super) fn has_room(
        &self,
        requests_max: usize,
        is_blocked: bool,
        has_spare_memory: impl FnOnce() -> bool,
    ) -> bool {
        let newest = self.messages.back().and_then(|message| message.requests.as_slice().last());
        self.request_count < requests_max && self.message_bytes < READ_AHEAD_BYTES_MAX
            || (is_blocked || newest.is_some_and(|request| request.timeout_ms > 0)) && has_spare_memory()
    }

    /// Moves the logouts ahead of all other requests.
    pub(super) fn promote_logouts(&mut self) {
        if !std::mem::take(&mut self.has_new_logouts) {
            return;
        }
        let mut promoted = VecDeque::new();
        for message in &mut self.messages {
            if message.requests.as_slice().iter().any(is_logout) {
                let (logouts, others): (Vec<_>, Vec<_>) = message.requests.by_ref().partition(is_logout);
                let encoded_bytes =
                    if others.is_empty() { std::mem::take(&mut message.encoded_bytes) } else { 0 };
                message.requests = others.into_iter();
                promoted.push_back(QueuedMessage {
                    requests: logouts.into_iter(),
                    arrived_at: message.arrived_at,
                    encoded_bytes,
                    memory_guard: message.memory_guard.clone(),
                });
            }
        }
        promoted.extend(self.messages.drain(..).filter(|message| message.requests.len() > 0));
        self.messages = promoted;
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
        self.has_new_logouts |= requests.iter().any(is_logout);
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
        oldest.is_some_and(is_logout)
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
        assert!(queue.has_room(6, false, || false) && !queue.has_room(5, false, || false));
        let popped = std::iter::from_fn(|| queue.pop(Duration::from_millis(300)));
        let verdicts: Vec<bool> = popped.map(|request| request.has_waited_too_long).collect();
        assert_eq!(verdicts, [true, false, false, false, false]);
        assert!(queue.is_empty() && queue.has_room(1, false, || false));
    }

    fn reads(timeout_ms: u32) -> Vec<pb::PipelineCall> {
        vec![pb::PipelineCall {
            call: Some(Call::Get(pb::GetRequest::default())),
            timeout_ms,
            ..Default::default()
        }]
    }

    #[test]
    fn spare_memory_is_used_only_for_timeouts_and_blocked_streams() {
        let mut queue = RequestQueue::default();
        queue.push(reads(0), Duration::ZERO, None);
        assert!(!queue.has_room(1, false, || true) && queue.has_room(1, true, || true));
        queue.push(reads(1_000), Duration::ZERO, None);
        assert!(queue.has_room(1, false, || true) && !queue.has_room(1, false, || false));
    }

    #[test]
    fn promoted_logouts_go_first_and_the_rest_keeps_its_order() {
        let request = |id| {
            let call =
                if id % 2 == 0 { Call::Revoke(Default::default()) } else { Call::Get(Default::default()) };
            pb::PipelineCall { id, call: Some(call), ..Default::default() }
        };
        let mut queue = RequestQueue::default();
        for ids in [&[1, 2, 3][..], &[4], &[5]] {
            queue.push(ids.iter().copied().map(request).collect(), Duration::ZERO, None);
        }
        queue.promote_logouts();
        let order: Vec<u64> = std::iter::from_fn(|| Some(queue.pop(Duration::ZERO)?.request.id)).collect();
        assert_eq!(order, [2, 4, 1, 3, 5]);
        assert!(queue.is_empty() && queue.has_room(1, false, || false));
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
