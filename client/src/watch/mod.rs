//! The change feed subscription, which merges the streams of several nodes.

mod call;
mod cursor;
mod event;
mod line;
mod plan;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{BoxStream, SelectAll, Stream, StreamExt};
use sojourn_proto::feed::v1 as pb;
use tokio::time::Instant;

pub use call::WatchCall;
pub use cursor::{CursorError, WatchCursor};
pub use event::{AttributeChange, Changed, CounterChange, SetChange, WatchEvent, WatchKind};

use self::line::Line;
use crate::client::Inner;
use crate::error::Error;
use crate::next_node::is_refusal;
use crate::runtime;

/// The maximum backoff before resubscribing to a partition, in milliseconds.
const PAUSE_MS_MAX: u32 = 2_000;

/// A subscription to the change feed, created by [`Client::watch`](crate::Client::watch). Drop it to
/// unsubscribe.
///
/// The feed applies backpressure: nodes do not buffer events for a slow consumer, but read them from their
/// logs when it continues. If a stream fails, the feed resumes from the same position, at another node if
/// necessary.
pub struct Watch {
    inner: Arc<Inner>,
    request: pb::WatchRequest,
    /// All partitions that this subscription covers.
    all: BTreeSet<u32>,
    /// The latest cursor received for each partition, where a new stream resumes. It is past the events in
    /// `buffered_messages`.
    read: BTreeMap<u32, Bytes>,
    /// The latest cursor for each partition whose events have been returned to the caller.
    given: BTreeMap<u32, Bytes>,
    /// The partitions for which a node has sent a first cursor.
    begun: BTreeSet<u32>,
    lines: SelectAll<BoxStream<'static, Line>>,
    /// The partitions that have no open stream. They are resubscribed at `retry_at`.
    idle: BTreeSet<u32>,
    retry_at: Instant,
    /// The number of stream failures per node label, since that node last sent a message.
    broken: BTreeMap<String, u32>,
    ready: VecDeque<pb::WatchEvents>,
    has_ended: bool,
}

impl Watch {
    /// Returns the next non-empty batch of events, oldest first within each partition. Returns `None` after
    /// an error. This method is cancel safe.
    ///
    /// # Errors
    /// Fails if the nodes reject the subscription, for example because a cursor is malformed. Unreachable
    /// nodes are not an error: the feed waits until one is reachable.
    pub async fn next(&mut self) -> Option<Result<Vec<WatchEvent>, Error>> {
        loop {
            if let Some(message) = self.ready.pop_front() {
                self.give(message.cursors);
                let events: Vec<WatchEvent> =
                    message.events.into_iter().filter_map(WatchEvent::from_wire).collect();
                if !events.is_empty() {
                    return Some(Ok(events));
                }
                continue;
            }
            if self.has_ended {
                return None;
            }
            if let Err(error) = self.step().await {
                self.has_ended = true;
                return Some(Err(error));
            }
        }
    }

    /// Returns the position after all events that [`Self::next`] has returned. Save it once you have
    /// processed them, and resume with [`WatchCall::from_cursor`].
    #[must_use]
    pub fn cursor(&self) -> WatchCursor {
        WatchCursor::new(self.given.clone())
    }

    /// Converts the feed into a `Stream` of event batches.
    pub fn into_stream(self) -> impl Stream<Item = Result<Vec<WatchEvent>, Error>> + Send {
        futures::stream::unfold(self, |mut watch| async move {
            let events = watch.next().await?;
            Some((events, watch))
        })
    }

    /// Waits until a node has confirmed the subscription for every partition.
    async fn begin(&mut self) -> Result<(), Error> {
        while !self.begun.is_superset(&self.all) {
            self.step().await?;
        }
        Ok(())
    }

    /// Opens any streams that are due, and then waits for one stream event or for `retry_at`.
    async fn step(&mut self) -> Result<(), Error> {
        if !self.idle.is_empty() && runtime::now() >= self.retry_at {
            self.plan();
        }
        let line = tokio::select! {
            Some(line) = self.lines.next(), if !self.lines.is_empty() => line,
            () = tokio::time::sleep_until(self.retry_at), if !self.idle.is_empty() => return Ok(()),
            else => {
                self.idle = self.all.clone();
                return Ok(());
            }
        };
        match line {
            Line::Message { node, message } => {
                self.broken.remove(&node);
                self.begun.extend(message.cursors.iter().map(|it| it.partition));
                let cursors = message.cursors.iter();
                self.read.extend(cursors.map(|it| (it.partition, it.cursor.clone())));
                self.ready.push_back(message);
                Ok(())
            }
            // Only a permanent rejection ends the feed. After any other error, the client resubscribes
            // indefinitely.
            Line::Broken { error, .. } if is_refusal(&error) => Err(error),
            Line::Broken { node, partitions, error } => {
                tracing::debug!(%error, node, partitions = partitions.len(), "feed failed; reconnecting");
                self.idle.extend(partitions);
                let failures = self.broken.entry(node).or_default();
                *failures = failures.saturating_add(1);
                self.retry_at = runtime::now() + self.inner.pauses(PAUSE_MS_MAX).after(*failures);
                Ok(())
            }
        }
    }

    fn give(&mut self, cursors: Vec<pb::PartitionCursor>) {
        self.given.extend(cursors.into_iter().map(|it| (it.partition, it.cursor)));
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("partitions", &self.all.len()).finish_non_exhaustive()
    }
}
