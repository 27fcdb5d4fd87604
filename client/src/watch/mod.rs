//! The change feed subscription, which merges the streams of several nodes.

mod assignment;
mod call;
mod cursor;
mod entry;
mod event;
mod node_stream;
mod progress;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{BoxStream, SelectAll, Stream, StreamExt};
use sojourn_proto::feed::v1 as pb;
use tokio::time::Instant;

pub use call::WatchCall;
pub use cursor::{CursorError, WatchCursor};
pub use entry::WatchEntry;
pub use event::{AttributeChange, Changed, CounterChange, SetChange, WatchEvent, WatchKind};
pub use progress::WatchProgress;

use self::node_stream::NodeStreamEvent;
use crate::client::ClientInner;
use crate::error::Error;
use crate::retry::is_permanent_rejection;
use crate::runtime;

/// The maximum backoff before resubscribing to a partition, in milliseconds.
const RESUBSCRIBE_BACKOFF_MS_MAX: u32 = 2_000;

/// After this long without a failure, earlier failures no longer count against their nodes.
const FAILURE_MEMORY: Duration = Duration::from_secs(30);

/// Nodes send a heartbeat every 600 ms.
const SILENCE_MAX_AT_FIRST: Duration = Duration::from_millis(1_500);

/// A subscription to the change feed, created by [`Client::watch`](crate::Client::watch). Drop it to
/// unsubscribe.
///
/// The feed applies backpressure: nodes do not buffer events for a slow consumer, but read them from their
/// logs when it continues. If a stream fails, the feed resumes from the same position, at another node if
/// necessary.
pub struct Watch {
    client: Arc<ClientInner>,
    request_template: pb::WatchRequest,
    /// All partitions that this subscription covers.
    watched_partitions: BTreeSet<u32>,
    /// For each partition, the latest change feed position received from a node. A reopened stream resumes
    /// from here. The position can be ahead of what the caller has seen, because some events may still be in
    /// `buffered_messages`.
    received_cursors_by_partition: BTreeMap<u32, Bytes>,
    /// For each partition, the feed position after the last event that was returned to the caller.
    delivered_cursors_by_partition: BTreeMap<u32, Bytes>,
    /// The partitions for which the subscription has started. A node acknowledges the start by sending the
    /// partition's first feed position.
    partitions_with_acked_subscription: BTreeSet<u32>,
    node_streams: SelectAll<BoxStream<'static, NodeStreamEvent>>,
    /// The partitions that have no open stream. They are resubscribed at `resubscribe_at`.
    partitions_without_stream: BTreeSet<u32>,
    resubscribe_at: Instant,
    /// The number of stream failures at each node since that node last sent a message, keyed by
    /// `region/name`.
    stream_failures_by_node: BTreeMap<String, u32>,
    /// Each message comes with the partitions of its stream.
    buffered_messages: VecDeque<(Arc<[u32]>, pb::WatchEvents)>,
    progress_by_partition: BTreeMap<u32, WatchProgress>,
    /// How long a new stream may be silent. It doubles after each timeout, because the link may just be slow.
    silence_max: Duration,
    has_ended: bool,
    /// The latest error of a node that waits for an upgrade. It explains why a subscription has timed out.
    upgrade_error: Option<Error>,
}

impl Watch {
    /// Returns the next non-empty batch of events, oldest first within each partition. Once this method has
    /// returned an error, the feed has ended and later calls return `None`. This method is cancel safe.
    ///
    /// # Errors
    /// Fails if the nodes reject the subscription, for example because a cursor is malformed. Unreachable
    /// nodes are not an error: the feed waits until one is reachable.
    pub async fn next(&mut self) -> Option<Result<Vec<WatchEvent>, Error>> {
        loop {
            match self.next_entries().await? {
                Ok(entries) if entries.is_empty() => {}
                entries => return Some(entries.map(|it| it.into_iter().map(|entry| entry.event).collect())),
            }
        }
    }

    /// Like [`Self::next`], but the events have IDs. The batch is empty if only [`Self::cursor`] or [`Self::progress`]
    /// has advanced. Save those cursors too, or writes to other namespaces push your position out of the log.
    ///
    /// # Errors
    /// The same as for [`Self::next`].
    pub async fn next_entries(&mut self) -> Option<Result<Vec<WatchEntry>, Error>> {
        loop {
            if let Some((partitions, message)) = self.buffered_messages.pop_front() {
                let progress = WatchProgress::from_wire(&message);
                // A heartbeat says nothing about progress.
                if progress != WatchProgress::default() {
                    self.progress_by_partition
                        .extend(partitions.iter().map(|partition| (*partition, progress)));
                }
                self.advance_delivered_feed_position(message.cursors);
                return Some(Ok(message.events.into_iter().filter_map(WatchEntry::from_wire).collect()));
            }
            if self.has_ended {
                return None;
            }
            if let Err(error) = self.process_next_stream_event().await {
                self.has_ended = true;
                return Some(Err(error));
            }
        }
    }

    /// Returns the feed position after all events that [`Self::next`] has returned. Save the position once
    /// you have processed those events, and resume with [`WatchCall::from_cursor`].
    #[must_use]
    pub fn cursor(&self) -> WatchCursor {
        WatchCursor::new(self.delivered_cursors_by_partition.clone())
    }

    /// Returns how far the returned events are behind the nodes.
    #[must_use]
    pub fn progress(&self) -> WatchProgress {
        let progress = |partition| self.progress_by_partition.get(partition).copied().unwrap_or_default();
        self.watched_partitions.iter().map(progress).reduce(WatchProgress::min).unwrap_or_default()
    }

    /// Converts the feed into a `Stream` of event batches.
    pub fn into_stream(self) -> impl Stream<Item = Result<Vec<WatchEvent>, Error>> + Send {
        futures::stream::unfold(self, |mut watch| async move {
            let events = watch.next().await?;
            Some((events, watch))
        })
    }

    /// Waits until a node has confirmed the subscription for every partition.
    async fn wait_until_subscribed(&mut self) -> Result<(), Error> {
        while !self.partitions_with_acked_subscription.is_superset(&self.watched_partitions) {
            self.process_next_stream_event().await?;
        }
        Ok(())
    }

    /// Handles the next message or failure from any node's change feed stream.
    ///
    /// Also reopens closed streams once `resubscribe_at` has passed. The wait for a message ends early at
    /// that time, so that the next call can reopen them.
    async fn process_next_stream_event(&mut self) -> Result<(), Error> {
        if !self.partitions_without_stream.is_empty() && runtime::now() >= self.resubscribe_at {
            self.open_missing_streams();
        }
        let event = tokio::select! {
            Some(event) = self.node_streams.next(), if !self.node_streams.is_empty() => event,
            () = tokio::time::sleep_until(self.resubscribe_at), if !self.partitions_without_stream.is_empty() => return Ok(()),
            else => {
                self.partitions_without_stream = self.watched_partitions.clone();
                return Ok(());
            }
        };
        match event {
            NodeStreamEvent::EventsReceived { node_label: node, partitions, events_and_cursors } => {
                self.stream_failures_by_node.remove(&node);
                self.partitions_with_acked_subscription
                    .extend(events_and_cursors.cursors.iter().map(|cursor| cursor.partition));
                let cursors = events_and_cursors.cursors.iter();
                self.received_cursors_by_partition
                    .extend(cursors.map(|cursor| (cursor.partition, cursor.cursor.clone())));
                // A partition's first cursor precedes all of its events, so the caller may save it immediately.
                for cursor in &events_and_cursors.cursors {
                    self.delivered_cursors_by_partition
                        .entry(cursor.partition)
                        .or_insert_with(|| cursor.cursor.clone());
                }
                self.buffered_messages.push_back((partitions, events_and_cursors));
                Ok(())
            }
            // Only a permanent rejection ends the feed. After any other error, the client resubscribes
            // indefinitely.
            NodeStreamEvent::Failed { error, .. } if is_permanent_rejection(&error) => Err(error),
            NodeStreamEvent::Failed { node_label: node, partitions, error } => {
                tracing::debug!(%error, node, partitions = partitions.len(), "feed failed; reconnecting");
                self.partitions_without_stream.extend(partitions.iter());
                // Otherwise, a rolling restart would rule out one local node after another.
                if runtime::now() > self.resubscribe_at + FAILURE_MEMORY + 2 * self.silence_max {
                    self.stream_failures_by_node.clear();
                    self.silence_max = SILENCE_MAX_AT_FIRST;
                }
                if matches!(error, Error::DeadlineExceeded) {
                    self.silence_max = FAILURE_MEMORY.min(2 * self.silence_max);
                }
                if error.reason() == "UNSUPPORTED_REQUEST" {
                    self.upgrade_error = Some(error);
                }
                let failures = self.stream_failures_by_node.entry(node).or_default();
                *failures = failures.saturating_add(1);
                self.resubscribe_at = runtime::now()
                    + self.client.backoff(RESUBSCRIBE_BACKOFF_MS_MAX).delay_after_attempt(*failures);
                Ok(())
            }
        }
    }

    fn advance_delivered_feed_position(&mut self, cursors: Vec<pb::PartitionCursor>) {
        self.delivered_cursors_by_partition
            .extend(cursors.into_iter().map(|entry| (entry.partition, entry.cursor)));
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("partitions", &self.watched_partitions.len()).finish_non_exhaustive()
    }
}
