//! Orders the replies of one connection. Commands can finish in any order, but their replies are sent in the
//! order of the commands.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use smallvec::SmallVec;
use sojourn_base::transport::BufferMemoryGuard;
use sojourn_model::session::Key;
use sojourn_service::service::keys::{RedisKeyService, UnacknowledgedWrites};
use tokio::sync::oneshot;

use crate::commands::Access;

/// The maximum number of reply segments that one connection can queue. A segment contains the replies of one
/// or more consecutive commands.
const QUEUED_REPLY_SEGMENTS_MAX: usize = 512;
/// The lower limit on reply segments that applies while the node is saturated. More concurrency would only make
/// the commands of every client time out, so further commands wait in the socket instead.
const QUEUED_REPLY_SEGMENTS_MAX_WHILE_BUSY: usize = 16;
/// The limit while replies are slow, or late commands are rejected. A command that has started can no longer be
/// rejected, and a node with little CPU time would delay its leases and acknowledgments until it was evicted.
const QUEUED_REPLY_SEGMENTS_MAX_WHILE_OVERLOADED: usize = 8;
/// That limit applies only if the node has this many waiting requests. With fewer, its batches would be too small.
const WAITING_REQUESTS_MIN_WHILE_OVERLOADED: usize = 256;
/// A third of a lease. Replies count as slow for `SLOW_REPLY_MEMORY` after one has taken this long.
const SLOW_REPLY_DELAY: Duration = Duration::from_millis(100);
const SLOW_REPLY_MEMORY: Duration = Duration::from_secs(1);
/// The maximum total size of a connection's queued replies and of the arguments of its in-flight commands, in
/// bytes. No new command starts while the connection is at this limit.
const QUEUED_REPLY_BYTES_MAX: usize = 4 << 20;
/// The size of the buffered replies, in bytes, at which the connection stops starting commands until it has
/// sent those replies.
const REPLY_FLUSH_THRESHOLD_BYTES: usize = 64 << 10;

/// The encoded replies of one or more commands. `None` means that the commands' writes may have been lost, so
/// the connection must close instead of reporting success.
type EncodedRepliesOrDisconnect = Option<EncodedReplies>;

pub(super) struct EncodedReplies {
    pub(super) bytes: Vec<u8>,
    /// Counts a reply that another task has produced, for as long as it is queued. The connection cannot do that
    /// itself while it waits for other commands.
    pub(super) charge: Option<BufferMemoryGuard>,
}

/// The keys that an in-flight command uses, and how.
#[derive(Clone, Debug, Default)]
pub(super) struct InFlightKeyAccess {
    pub(super) keys: SmallVec<[Key; 1]>,
    pub(super) access: Access,
}

impl InFlightKeyAccess {
    /// Returns whether this in-flight command must finish before a new command on `keys` can start. That is
    /// the case if the two commands share a key and at least one of them writes. `keys` must be sorted.
    fn conflicts_with(&self, keys: &[Key], writes: bool) -> bool {
        (self.access.is_write() || writes) && self.keys.iter().any(|key| keys.binary_search(key).is_ok())
    }
}

/// The replies to one or more consecutive commands. They may still be pending, while a command runs or waits
/// for its writes to reach the required durability and consistency level.
struct PipelinedReplyBatch {
    /// The encoded replies (`Ok`), or the future that will produce them (`Err`). Here, `Err` means pending
    /// and is not a failure.
    replies_or_future: Result<EncodedRepliesOrDisconnect, BoxFuture<'static, EncodedRepliesOrDisconnect>>,
    keys_used_by_running_command: InFlightKeyAccess,
    size_bytes: usize,
    turn_requested_at: Duration,
}

impl PipelinedReplyBatch {
    /// Waits for the replies, and replaces the size of the arguments with theirs in `queued_bytes`.
    async fn wait_until_complete(&mut self, queued_bytes: &mut usize) {
        if let Err(pending) = &mut self.replies_or_future {
            let replies = pending.await;
            *queued_bytes -= self.size_bytes;
            self.size_bytes = replies.as_ref().map_or(0, |replies| replies.bytes.len());
            *queued_bytes += self.size_bytes;
            self.replies_or_future = Ok(replies);
            self.keys_used_by_running_command = InFlightKeyAccess::default();
        }
    }
}

/// Returns `false` if the writes may have been lost, so that their connection must close.
pub(super) async fn wait_until_acknowledged(service: &RedisKeyService, writes: UnacknowledgedWrites) -> bool {
    let Err(failure) = service.wait_until_acknowledged(writes).await else { return true };
    sojourn_base::warn!(
        reason = failure.reason().as_str(),
        "closing a Redis connection because its writes cannot be acknowledged"
    );
    false
}

/// The unsent replies of one connection, in command order. A reply passes through up to three buffers:
///
/// 1. `staged_replies`: the reply was just produced, and more replies may still be added to its batch.
/// 2. `queued_segments`: the reply is waiting for an earlier command to finish, or for a write to be
///    acknowledged.
/// 3. `ready_replies`: the reply can be sent.
#[derive(Default)]
pub(super) struct ReplyPipeline {
    /// The encoded replies that can be sent now.
    ready_replies: Vec<u8>,
    queued_segments: VecDeque<PipelinedReplyBatch>,
    queued_reply_bytes: usize,
    /// The replies of the most recent commands. They must not be sent until the writes in
    /// `unacknowledged_writes` are acknowledged.
    pub(super) staged_replies: Vec<u8>,
    pub(super) unacknowledged_writes: UnacknowledgedWrites,
    turn_requested_at: Duration,
    slow_until: Duration,
    is_overloaded: bool,
}

impl ReplyPipeline {
    /// Chooses the limit for the connection's next turn.
    pub(super) fn prepare_turn(&mut self, now: Duration, is_shedding: bool) {
        self.turn_requested_at = now;
        if self
            .queued_segments
            .front()
            .is_some_and(|oldest| now >= oldest.turn_requested_at + SLOW_REPLY_DELAY)
        {
            self.slow_until = now + SLOW_REPLY_MEMORY;
        }
        self.is_overloaded = is_shedding || now < self.slow_until;
    }

    /// Returns whether the pipeline is below its size limits, so that the connection may start another
    /// command. Otherwise, the connection must first send some replies.
    pub(super) fn has_capacity(&self, service: &RedisKeyService) -> bool {
        let count = self.queued_segments.len();
        let is_held_back = count >= QUEUED_REPLY_SEGMENTS_MAX_WHILE_OVERLOADED
            && self.is_overloaded
            && service.waiting_request_count() >= WAITING_REQUESTS_MIN_WHILE_OVERLOADED
            || count >= QUEUED_REPLY_SEGMENTS_MAX_WHILE_BUSY && service.is_saturated();
        !is_held_back
            && self.ready_replies.len() + self.staged_replies.len() < REPLY_FLUSH_THRESHOLD_BYTES
            && count < QUEUED_REPLY_SEGMENTS_MAX
            && self.queued_reply_bytes < QUEUED_REPLY_BYTES_MAX
    }

    /// Returns the memory that the unsent replies and the arguments of in-flight commands use, in bytes.
    /// Excludes the replies that have their own charge.
    pub(super) fn memory_bytes(&self) -> usize {
        let segment_size = |segment: &PipelinedReplyBatch| match segment.replies_or_future {
            Ok(Some(EncodedReplies { charge: Some(_), .. })) => 0,
            _ => segment.size_bytes,
        };
        self.ready_replies.len()
            + self.staged_replies.len()
            + self.queued_segments.iter().map(segment_size).sum::<usize>()
    }

    pub(super) fn has_queued_replies(&self) -> bool {
        !self.queued_segments.is_empty()
    }

    #[inline]
    pub(super) fn has_conflicting_command(&self, keys: &[Key], access: Access) -> bool {
        let has_staged_write = access == Access::Release && !self.unacknowledged_writes.is_empty();
        has_staged_write
            || self.queued_segments.iter().map(|segment| &segment.keys_used_by_running_command).any(
                |running| {
                    running.conflicts_with(keys, access.is_write()) || running.access.must_precede(access)
                },
            )
    }

    /// Waits for the writes to any keys that a new request must not overtake.
    pub(super) async fn wait_for_preceding_writes(&mut self, service: &Arc<RedisKeyService>, access: Access) {
        if Access::Command.must_precede(access) {
            self.queue_latest_replies_for_sending(service);
        }
        for segment in &mut self.queued_segments {
            if segment.keys_used_by_running_command.access.must_precede(access) {
                segment.wait_until_complete(&mut self.queued_reply_bytes).await;
            }
        }
    }

    /// Moves the replies of the latest commands (`staged_replies`) to the end of the send queue. If those
    /// commands made writes that the replicas have not acknowledged yet, the replies are not sent until the
    /// acknowledgment arrives.
    pub(super) fn queue_latest_replies_for_sending(&mut self, service: &Arc<RedisKeyService>) {
        self.queue_latest_replies_of(Access::Command, service);
    }

    /// Like [`Self::queue_latest_replies_for_sending`], if the latest writes are of this kind.
    pub(super) fn queue_latest_replies_of(&mut self, access: Access, service: &Arc<RedisKeyService>) {
        if self.staged_replies.is_empty() {
            // They would delay the next reply, and fail it if this node has been evicted since.
            debug_assert!(self.unacknowledged_writes.is_empty(), "writes were left without a reply");
            return;
        }
        let replies = EncodedReplies { bytes: std::mem::take(&mut self.staged_replies), charge: None };
        let size_bytes = replies.bytes.len();
        if self.unacknowledged_writes.is_empty() {
            match self.queued_segments.is_empty() {
                true => self.append_ready_replies(replies.bytes),
                false => self.push_segment(PipelinedReplyBatch {
                    replies_or_future: Ok(Some(replies)),
                    keys_used_by_running_command: InFlightKeyAccess::default(),
                    size_bytes,
                    turn_requested_at: self.turn_requested_at,
                }),
            }
            return;
        }
        let unacknowledged = std::mem::take(&mut self.unacknowledged_writes);
        let service = service.clone();
        let acknowledge =
            async move { wait_until_acknowledged(&service, unacknowledged).await.then_some(replies) };
        // The writes are already applied, so later commands on their keys need not wait.
        let keys_used_by_running_command = InFlightKeyAccess { keys: SmallVec::new(), access };
        self.push_segment(PipelinedReplyBatch {
            replies_or_future: Err(Box::pin(acknowledge)),
            keys_used_by_running_command,
            size_bytes,
            turn_requested_at: self.turn_requested_at,
        });
    }

    /// Queues a future for the reply of a command that runs in another task. `size_bytes` is the size of the
    /// command's arguments.
    pub(super) fn enqueue_pending_reply(
        &mut self,
        service: &Arc<RedisKeyService>,
        keys_used_by_running_command: InFlightKeyAccess,
        size_bytes: usize,
        reply: BoxFuture<'static, EncodedRepliesOrDisconnect>,
    ) {
        self.queue_latest_replies_for_sending(service);
        self.push_segment(PipelinedReplyBatch {
            replies_or_future: Err(reply),
            keys_used_by_running_command,
            size_bytes,
            turn_requested_at: self.turn_requested_at,
        });
    }

    fn push_segment(&mut self, segment: PipelinedReplyBatch) {
        self.queued_reply_bytes += segment.size_bytes;
        self.queued_segments.push_back(segment);
    }

    /// Like [`Self::wait_for_conflicting_commands`], but the connection need not wait. The future must be polled to its
    /// end, because the replies of those commands now pass through it.
    pub(super) fn take_conflicting_commands(
        &mut self,
        keys: &[Key],
        writes: bool,
    ) -> impl Future<Output = ()> + Send + use<> {
        let mut taken = SmallVec::<[_; 1]>::new();
        for segment in &mut self.queued_segments {
            let access = &mut segment.keys_used_by_running_command;
            if let Err(pending) = &mut segment.replies_or_future
                && access.conflicts_with(keys, writes)
            {
                let (sender, receiver) = oneshot::channel();
                taken.push((std::mem::replace(pending, Box::pin(async { receiver.await.ok()? })), sender));
                // Whatever conflicts with these keys now conflicts with the new write, which is later.
                access.keys.retain(|key| !writes || keys.binary_search(key).is_err());
            }
        }
        async move {
            for (pending, sender) in taken {
                drop(sender.send(pending.await));
            }
        }
    }

    /// Waits for the in-flight commands that conflict with a new command on `keys`. Two commands conflict if
    /// they share a key and at least one of them writes. `writes` is true if the new command writes. `keys`
    /// must be sorted.
    pub(super) async fn wait_for_conflicting_commands(&mut self, keys: &[Key], writes: bool) {
        for segment in self
            .queued_segments
            .iter_mut()
            .filter(|segment| segment.keys_used_by_running_command.conflicts_with(keys, writes))
        {
            segment.wait_until_complete(&mut self.queued_reply_bytes).await;
        }
    }

    /// Waits until all earlier writes are acknowledged. If `include_reads` is true, also waits for all
    /// earlier reads.
    pub(super) async fn wait_for_earlier_commands(
        &mut self,
        service: &Arc<RedisKeyService>,
        include_reads: bool,
    ) {
        self.queue_latest_replies_for_sending(service);
        for segment in self
            .queued_segments
            .iter_mut()
            .filter(|segment| segment.keys_used_by_running_command.access.is_write() || include_reads)
        {
            segment.wait_until_complete(&mut self.queued_reply_bytes).await;
        }
    }

    /// Waits until the oldest queued replies are available, and then moves the available replies at the front
    /// of the queue to `ready_replies`. Returns `false` if a write may have been lost, in which case the
    /// connection must close. This method is cancel-safe.
    pub(super) async fn wait_for_next_replies(&mut self) -> bool {
        let Some(oldest) = self.queued_segments.front_mut() else { return std::future::pending().await };
        oldest.wait_until_complete(&mut self.queued_reply_bytes).await;
        while let Some(segment) = self
            .queued_segments
            .front_mut()
            .filter(|_| self.ready_replies.len() < REPLY_FLUSH_THRESHOLD_BYTES)
        {
            let completion = segment.wait_until_complete(&mut self.queued_reply_bytes);
            if futures::poll!(std::pin::pin!(completion)).is_pending() {
                break;
            }
            let Some(PipelinedReplyBatch { replies_or_future: Ok(Some(replies)), size_bytes, .. }) =
                self.queued_segments.pop_front()
            else {
                // Drop all later replies, because the client would match them to the wrong commands.
                *self = Self { ready_replies: self.take_ready_replies(), ..Self::default() };
                return false;
            };
            self.queued_reply_bytes -= size_bytes;
            self.append_ready_replies(replies.bytes);
        }
        true
    }

    fn append_ready_replies(&mut self, replies: Vec<u8>) {
        if self.ready_replies.is_empty() {
            self.ready_replies = replies;
        } else {
            self.ready_replies.extend(replies);
        }
    }

    pub(super) fn take_ready_replies(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.ready_replies)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_reply_lowers_the_limit_for_a_second() {
        let mut pipeline = ReplyPipeline::default();
        let is_overloaded_at = |pipeline: &mut ReplyPipeline, at_ms| {
            pipeline.prepare_turn(Duration::from_millis(at_ms), false);
            pipeline.is_overloaded
        };
        assert!(!is_overloaded_at(&mut pipeline, 5_000));
        pipeline.push_segment(PipelinedReplyBatch {
            replies_or_future: Err(Box::pin(std::future::pending())),
            keys_used_by_running_command: InFlightKeyAccess::default(),
            size_bytes: 0,
            turn_requested_at: pipeline.turn_requested_at,
        });
        assert_eq!([5_099, 5_100].map(|at_ms| is_overloaded_at(&mut pipeline, at_ms)), [false, true]);
        pipeline.queued_segments.clear();
        assert_eq!([6_099, 6_100].map(|at_ms| is_overloaded_at(&mut pipeline, at_ms)), [true, false]);
    }
}
