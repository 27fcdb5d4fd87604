//! The replies of one connection, which leave in the order of the commands although those finish in any order.

use std::collections::VecDeque;
use std::sync::Arc;

use futures::future::BoxFuture;
use smallvec::SmallVec;
use sojourn_model::session::Key;
use sojourn_service::service::keys::{Keys, Unacknowledged};

/// Commands of one connection that wait concurrently.
const PARTS_MAX: usize = 512;
/// No further command starts while the replies behind a waiting command, and the waiting commands, take more than this.
const BYTES_MAX: usize = 4 << 20;
/// Replies are sent once so many bytes wait.
const SEND_BYTES: usize = 64 << 10;

/// `None`: writes whose replies say `OK` may be lost, so the connection must close without sending them.
type Replies = Option<Vec<u8>>;

/// What a command in flight uses.
#[derive(Clone, Debug, Default)]
pub(super) struct Footprint {
    pub(super) keys: SmallVec<[Key; 1]>,
    pub(super) writes: bool,
}

impl Footprint {
    /// Whether this command must finish before one that uses `keys` starts. `keys` are ascending.
    fn precedes(&self, keys: &[Key], writes: bool) -> bool {
        (self.writes || writes) && self.keys.iter().any(|key| keys.binary_search(key).is_ok())
    }
}

struct Part {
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

#[derive(Default)]
pub(super) struct Pipeline {
    /// Replies that may be sent.
    ready: Vec<u8>,
    parts: VecDeque<Part>,
    parts_bytes: usize,
    /// The replies of the newest commands, and the writes that those must wait for.
    pub(super) tail: Vec<u8>,
    pub(super) unacknowledged: Unacknowledged,
}

impl Pipeline {
    /// Whether a further command may start before replies are sent.
    pub(super) fn has_room(&self) -> bool {
        self.ready.len() + self.tail.len() < SEND_BYTES
            && self.parts.len() < PARTS_MAX
            && self.parts_bytes < BYTES_MAX
    }

    /// The memory that its replies and waiting commands hold.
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

    /// Closes the tail, so that later replies come after it.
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
        let footprint = Footprint { keys: SmallVec::new(), writes: true };
        self.push(Part { replies: Err(Box::pin(acknowledge)), footprint, bytes });
    }

    /// Adds a command that runs elsewhere. `bytes` is its size.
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

    /// Waits for the commands that must precede one that uses `keys`, which are ascending.
    pub(super) async fn finish_conflicts(&mut self, keys: &[Key], writes: bool) {
        for part in self.parts.iter_mut().filter(|part| part.footprint.precedes(keys, writes)) {
            part.finish().await;
        }
    }

    /// Waits until all earlier writes are acknowledged, and with `reads_too` until earlier reads have finished.
    pub(super) async fn finish_earlier(&mut self, service: &Arc<Keys>, reads_too: bool) {
        self.seal(service);
        for part in self.parts.iter_mut().filter(|part| part.footprint.writes || reads_too) {
            part.finish().await;
        }
    }

    /// Waits for the oldest part, and makes it and all finished ones after it ready. Safe to cancel. False: the
    /// connection must close.
    pub(super) async fn advance(&mut self) -> bool {
        let Some(oldest) = self.parts.front_mut() else { return std::future::pending().await };
        oldest.finish().await;
        while let Some(part) = self.parts.front_mut().filter(|_| self.ready.len() < SEND_BYTES) {
            if futures::poll!(std::pin::pin!(part.finish())).is_pending() {
                break;
            }
            let Some(Part { replies: Ok(Some(replies)), bytes, .. }) = self.parts.pop_front() else {
                // No later reply may follow the missing ones.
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
