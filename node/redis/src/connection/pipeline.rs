//! Orders the replies of one connection. Commands can finish in any order, but their replies are sent in the
//! order of the commands.

use std::collections::VecDeque;
use std::sync::Arc;

use futures::future::BoxFuture;
use smallvec::SmallVec;
use sojourn_model::session::Key;
use sojourn_service::service::keys::{Keys, Unacknowledged};

/// The maximum number of segments that one connection's pipeline can queue.
const PARTS_MAX: usize = 512;
/// The size limit of the queued segments, in bytes. No new command starts while the limit is exceeded.
const BYTES_MAX: usize = 4 << 20;
/// The number of buffered reply bytes at which the connection sends them before it starts more commands.
const SEND_BYTES: usize = 64 << 10;

/// The encoded replies of one or more commands. `None` means that their writes may be lost, so the connection
/// must close instead of reporting success.
type Replies = Option<Vec<u8>>;

/// The keys that an in-flight command uses, and whether it writes them.
#[derive(Clone, Debug, Default)]
pub(super) struct Footprint {
    pub(super) keys: SmallVec<[Key; 1]>,
    pub(super) writes: bool,
}

impl Footprint {
    /// Returns whether this command must finish before a command on `keys` can start: they share a key, and
    /// at least one of them writes. `keys` must be sorted.
    fn precedes(&self, keys: &[Key], writes: bool) -> bool {
        (self.writes || writes) && self.keys.iter().any(|key| keys.binary_search(key).is_ok())
    }
}

/// A queued run of consecutive replies, which may still be waiting for a command or for a write
/// acknowledgment.
struct Part {
    /// `Ok` once the replies are available, or `Err` with the future that produces them.
    replies: Result<Replies, BoxFuture<'static, Replies>>,
    footprint: Footprint,
    bytes: usize,
}

impl Part {
    async fn finish(&mut self) {
        if let Err(pending) = &mut self.replies {
            self.replies = Ok(pending.await);
            self.footprint = Footprint::default();
        }
    }
}

/// A connection's replies in command order: first `ready_replies`, then `segments`, and then
/// `newest_replies`.
#[derive(Default)]
pub(super) struct Pipeline {
    /// The encoded replies that can be sent now.
    ready: Vec<u8>,
    parts: VecDeque<Part>,
    parts_bytes: usize,
    /// The replies of the most recent commands. They must not be sent until the writes in
    /// `unacknowledged_writes` are acknowledged.
    pub(super) tail: Vec<u8>,
    pub(super) unacknowledged: Unacknowledged,
}

impl Pipeline {
    /// Returns whether another command may start before the buffered replies are sent.
    pub(super) fn has_room(&self) -> bool {
        self.ready.len() + self.tail.len() < SEND_BYTES
            && self.parts.len() < PARTS_MAX
            && self.parts_bytes < BYTES_MAX
    }

    /// Returns the memory that the buffered replies and the waiting commands use, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let of_part =
            |part: &Part| part.replies.as_ref().ok().and_then(Option::as_ref).map_or(part.bytes, Vec::len);
        self.ready.len() + self.tail.len() + self.parts.iter().map(of_part).sum::<usize>()
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.parts.is_empty()
    }

    #[inline]
    pub(super) fn conflicts(&self, keys: &[Key], writes: bool) -> bool {
        self.parts.iter().any(|part| part.footprint.precedes(keys, writes))
    }

    /// Moves `newest_replies` into the queue, so that later replies are ordered after them. If they depend on
    /// unacknowledged writes, they are held back until the acknowledgment.
    pub(super) fn seal(&mut self, service: &Arc<Keys>) {
        if self.tail.is_empty() {
            return;
        }
        let replies = std::mem::take(&mut self.tail);
        let bytes = replies.len();
        if self.unacknowledged.is_empty() {
            match self.parts.is_empty() {
                true => self.make_ready(replies),
                false => {
                    self.push(Part { replies: Ok(Some(replies)), footprint: Footprint::default(), bytes })
                }
            }
            return;
        }
        let unacknowledged = std::mem::take(&mut self.unacknowledged);
        let service = service.clone();
        let acknowledge = async move {
            let acknowledged = service.acknowledge(unacknowledged).await;
            let log = |failure: sojourn_base::status::Failure| {
                sojourn_base::warn!(
                    reason = failure.reason().as_str(),
                    "closing a Redis connection because its writes cannot be acknowledged"
                );
            };
            acknowledged.map_err(log).ok().map(|()| replies)
        };
        // The writes are already applied, so later commands on their keys need not wait. The write flag only
        // makes `wait_for_earlier_commands` wait for the acknowledgment.
        let footprint = Footprint { keys: SmallVec::new(), writes: true };
        self.push(Part { replies: Err(Box::pin(acknowledge)), footprint, bytes });
    }

    /// Queues the pending reply of a command that runs in another task. `bytes` is the size of the command's
    /// arguments.
    pub(super) fn start(
        &mut self,
        service: &Arc<Keys>,
        footprint: Footprint,
        bytes: usize,
        reply: BoxFuture<'static, Replies>,
    ) {
        self.seal(service);
        self.push(Part { replies: Err(reply), footprint, bytes });
    }

    fn push(&mut self, part: Part) {
        self.parts_bytes += part.bytes;
        self.parts.push_back(part);
    }

    /// Waits for the in-flight commands that conflict with a command on `keys`. `keys` must be sorted.
    pub(super) async fn finish_conflicts(&mut self, keys: &[Key], writes: bool) {
        for part in self.parts.iter_mut().filter(|part| part.footprint.precedes(keys, writes)) {
            part.finish().await;
        }
    }

    /// Waits until all earlier writes are acknowledged. If `include_reads` is true, also waits for all
    /// earlier reads.
    pub(super) async fn finish_earlier(&mut self, service: &Arc<Keys>, reads_too: bool) {
        self.seal(service);
        for part in self.parts.iter_mut().filter(|part| part.footprint.writes || reads_too) {
            part.finish().await;
        }
    }

    /// Waits for the oldest segment, and then moves the completed segments at the front of the queue to
    /// `ready_replies`. Returns `false` if the connection must close. This method is cancel-safe.
    pub(super) async fn advance(&mut self) -> bool {
        let Some(oldest) = self.parts.front_mut() else { return std::future::pending().await };
        oldest.finish().await;
        while let Some(part) = self.parts.front_mut().filter(|_| self.ready.len() < SEND_BYTES) {
            if futures::poll!(std::pin::pin!(part.finish())).is_pending() {
                break;
            }
            let Some(Part { replies: Ok(Some(replies)), bytes, .. }) = self.parts.pop_front() else {
                // Drop all later replies, because the client would match them to the wrong commands.
                *self = Self { ready: self.take_ready(), ..Self::default() };
                return false;
            };
            self.parts_bytes -= bytes;
            self.make_ready(replies);
        }
        true
    }

    fn make_ready(&mut self, replies: Vec<u8>) {
        if self.ready.is_empty() {
            self.ready = replies;
        } else {
            self.ready.extend(replies);
        }
    }

    pub(super) fn take_ready(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.ready)
    }
}
