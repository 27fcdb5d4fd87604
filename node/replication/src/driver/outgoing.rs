//! Encodes a link's outgoing frames. Entries that are already queued are combined into one batch, but a batch
//! never waits for more entries.

use std::sync::Arc;

use futures::Stream;
use sojourn_proto::replication::v1 as pb;
use sojourn_storage::engine::LogEntry;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::sent::SentBytes;
use super::wire;
use crate::batch;
use crate::core::Message;

/// An item in a link's send queue: either log entries or a protocol message.
pub(super) enum Outgoing {
    Entries { entries: Vec<Arc<LogEntry>>, relay: bool },
    Message(Message),
}

/// The encoder, batch limits and byte counters for the sending side of one link.
pub(super) struct Sending {
    pub(super) encoder: batch::Encoder,
    pub(super) entries_max: usize,
    pub(super) bytes_max: usize,
    pub(super) compress_bytes_min: usize,
    pub(super) sent: Arc<SentBytes>,
    /// Whether the peer is in another region.
    pub(super) is_remote: bool,
}

struct State {
    queue: mpsc::Receiver<Outgoing>,
    /// An item that was dequeued but could not join the previous batch. It is sent next.
    next: Option<Outgoing>,
    sending: Sending,
    closed: CancellationToken,
}

/// Returns the stream of a link's outgoing frames, starting with `first`. The stream ends when the link is
/// closed.
pub(super) fn frames(
    first: pb::Frame,
    queue: mpsc::Receiver<Outgoing>,
    sending: Sending,
    closed: CancellationToken,
) -> impl Stream<Item = pb::Frame> + Send + 'static {
    let state = State { queue, next: None, sending, closed };
    let rest = futures::stream::unfold(state, |mut state| async move {
        let frame = state.next_frame().await?;
        state.sending.sent.add_frame(&frame, state.sending.is_remote);
        Some((frame, state))
    });
    futures::StreamExt::chain(futures::stream::iter([first]), rest)
}

impl State {
    async fn next_frame(&mut self) -> Option<pb::Frame> {
        let outgoing = match self.next.take() {
            Some(next) => next,
            None => tokio::select! {
                () = self.closed.cancelled() => return None,
                outgoing = self.queue.recv() => outgoing?,
            },
        };
        Some(match outgoing {
            Outgoing::Message(message) => wire::encode(message),
            Outgoing::Entries { entries, relay } => self.batch(entries, relay),
        })
    }

    /// Encodes `entries` as one batch, together with as many queued entries as fit the batch limits.
    fn batch(&mut self, mut entries: Vec<Arc<LogEntry>>, relay: bool) -> pb::Frame {
        let cost = |entries: &[Arc<LogEntry>]| -> usize {
            entries.iter().map(|entry| entry.fragment.len() + 24).sum()
        };
        let mut bytes = cost(&entries);
        while let Ok(outgoing) = self.queue.try_recv() {
            match outgoing {
                Outgoing::Entries { entries: more, relay: alike }
                    if alike == relay
                        && bytes + cost(&more) <= self.sending.bytes_max
                        && entries.len() + more.len() <= self.sending.entries_max =>
                {
                    bytes += cost(&more);
                    entries.extend(more);
                }
                other => {
                    // Stop at the first item that cannot join the batch, which preserves the order of the
                    // queue.
                    self.next = Some(other);
                    break;
                }
            }
        }
        let compress_bytes_min = self.sending.compress_bytes_min;
        let bytes = self.sending.encoder.encode(&entries, relay, compress_bytes_min);
        wire::batch(bytes.into(), &entries)
    }
}
