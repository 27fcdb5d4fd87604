//! Encodes a link's outgoing frames. Entries that are already queued are combined into one batch, but a batch
//! never waits for more entries.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures::Stream;
use prost::Message;
use sojourn_proto::replication::v1 as pb;
use sojourn_proto::replication::v1::frame::Kind;
use sojourn_storage::engine::LogEntry;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::sent_bytes::SentBytes;
use super::wire;
use crate::core::{PeerControlMessage, RegionMessage};
use crate::{batch, commit};

/// Larger batches are split, and other tasks run after encoding this much.
const BYTES_PER_YIELD: usize = 128 << 10;
/// A larger commit message is sent in parts, which take turns with other frames so that no lease expires.
const COMMIT_PART_BYTES: usize = 64 << 10;

/// Whether a client may be waiting for the acknowledgment of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AckUrgency {
    Immediate,
    /// The acknowledgment is sent with the next message. Lease renewals ensure that there is one.
    Unhurried,
}

/// An item in a link's send queue: either log entries or a protocol message.
pub(super) enum PeerSendQueueItem {
    Entries { entries: Vec<Arc<LogEntry>>, peer_should_relay_to_its_region: bool, urgency: AckUrgency },
    Frame(Kind),
    Message(PeerControlMessage),
    Region(RegionMessage),
    Commit(commit::Message),
}

/// The encoder, batch limits and byte counters for the sending side of one link.
pub(super) struct LinkWriter {
    pub(super) encoder: batch::LogBatchEncoder,
    pub(super) batch_entries_max: usize,
    pub(super) batch_bytes_max: usize,
    pub(super) compress_bytes_min: usize,
    /// The handshake sets this, before the first batch.
    pub(super) peer_reads_plain_batches: Arc<AtomicBool>,
    pub(super) sent_byte_counters: Arc<SentBytes>,
    /// Whether the peer is in another region.
    pub(super) is_cross_region: bool,
}

struct OutgoingFrameStreamState {
    queue: mpsc::Receiver<PeerSendQueueItem>,
    /// An item that was dequeued but could not join the previous batch. It is sent next.
    item_deferred_to_next_frame: Option<PeerSendQueueItem>,
    /// The unsent parts of large commit messages.
    commit_parts: VecDeque<pb::CommitPart>,
    /// The bytes of entries that were sent since the last of those parts.
    bytes_since_commit_part: usize,
    bytes_since_yield: usize,
    writer: LinkWriter,
    close_token: CancellationToken,
}

/// Returns the stream of a link's outgoing frames, starting with `first`. The stream ends when the link is
/// closed.
pub(super) fn outgoing_frames(
    first: pb::Frame,
    queue: mpsc::Receiver<PeerSendQueueItem>,
    writer: LinkWriter,
    close_token: CancellationToken,
) -> impl Stream<Item = pb::Frame> + Send + 'static {
    let state = OutgoingFrameStreamState {
        queue,
        item_deferred_to_next_frame: None,
        commit_parts: VecDeque::new(),
        bytes_since_commit_part: 0,
        bytes_since_yield: 0,
        writer,
        close_token,
    };
    // `unfold` moves the state twice for each frame.
    let rest = futures::stream::unfold(Box::new(state), |mut state| async move {
        let frame = state.next_frame().await?;
        state.writer.sent_byte_counters.record_sent_frame(&frame, state.writer.is_cross_region);
        Some((frame, state))
    });
    futures::StreamExt::chain(futures::stream::iter([first]), rest)
}

impl OutgoingFrameStreamState {
    async fn next_frame(&mut self) -> Option<pb::Frame> {
        if self.bytes_since_yield >= BYTES_PER_YIELD {
            self.bytes_since_yield = 0;
            tokio::task::yield_now().await;
        }
        let is_part_due = self.bytes_since_commit_part >= COMMIT_PART_BYTES
            || self.item_deferred_to_next_frame.is_none() && self.queue.is_empty();
        if is_part_due && !self.commit_parts.is_empty() {
            return self.next_commit_part();
        }
        let outgoing = match self.item_deferred_to_next_frame.take() {
            Some(next) => next,
            None => tokio::select! {
                () = self.close_token.cancelled() => return None,
                outgoing = self.queue.recv() => outgoing?,
            },
        };
        Some(match outgoing {
            PeerSendQueueItem::Message(message) => wire::encode_message(message),
            PeerSendQueueItem::Region(message) => wire::encode_region_message(message),
            PeerSendQueueItem::Frame(kind) => wire::frame_without_traces(kind),
            PeerSendQueueItem::Commit(message) => self.build_commit_frame(&message)?,
            PeerSendQueueItem::Entries { entries, peer_should_relay_to_its_region, urgency } => {
                self.build_batch_frame(entries, peer_should_relay_to_its_region, urgency)
            }
        })
    }

    fn build_commit_frame(&mut self, message: &commit::Message) -> Option<pb::Frame> {
        let message = wire::commit::encode(message);
        if message.encoded_len() <= COMMIT_PART_BYTES {
            return Some(wire::frame_without_traces(Kind::Commit(message)));
        }
        let mut rest = Bytes::from(message.encode_to_vec());
        while !rest.is_empty() {
            let data = rest.split_to(rest.len().min(COMMIT_PART_BYTES));
            self.commit_parts.push_back(pb::CommitPart { data, is_last: rest.is_empty() });
        }
        self.next_commit_part()
    }

    fn next_commit_part(&mut self) -> Option<pb::Frame> {
        let part = self.commit_parts.pop_front().filter(|_| !self.close_token.is_cancelled())?;
        self.bytes_since_commit_part = 0;
        self.bytes_since_yield += part.data.len();
        Some(wire::frame_without_traces(Kind::CommitPart(part)))
    }

    /// Encodes `entries` as one batch, together with as many queued entries as fit the batch limits.
    fn build_batch_frame(
        &mut self,
        mut entries: Vec<Arc<LogEntry>>,
        relay: bool,
        urgency: AckUrgency,
    ) -> pb::Frame {
        let estimate_bytes = |entries: &[Arc<LogEntry>]| -> usize {
            entries.iter().map(|entry| entry.fragment.len() + 24).sum()
        };
        let mut bytes = 0;
        let first_excess = entries.chunks(1).position(|entry| {
            let is_full = bytes >= BYTES_PER_YIELD;
            bytes += estimate_bytes(entry);
            is_full
        });
        self.item_deferred_to_next_frame = first_excess.map(|at| PeerSendQueueItem::Entries {
            entries: entries.split_off(at),
            peer_should_relay_to_its_region: relay,
            urgency,
        });
        while first_excess.is_none()
            && let Ok(outgoing) = self.queue.try_recv()
        {
            match outgoing {
                PeerSendQueueItem::Entries {
                    entries: more_entries,
                    peer_should_relay_to_its_region: other_relay,
                    urgency: other_urgency,
                } if other_relay == relay
                    && other_urgency == urgency
                    && bytes + estimate_bytes(&more_entries)
                        <= self.writer.batch_bytes_max.min(BYTES_PER_YIELD)
                    && entries.len() + more_entries.len() <= self.writer.batch_entries_max =>
                {
                    bytes += estimate_bytes(&more_entries);
                    entries.extend(more_entries);
                }
                other => {
                    // Stop at the first item that cannot join the batch, which preserves the order of the
                    // queue.
                    self.item_deferred_to_next_frame = Some(other);
                    break;
                }
            }
        }
        self.bytes_since_yield += bytes;
        self.bytes_since_commit_part = self.bytes_since_commit_part.saturating_add(bytes);
        let writer = &mut self.writer;
        let bytes = match !writer.is_cross_region && writer.peer_reads_plain_batches.load(Ordering::Relaxed) {
            true => writer.encoder.encode_plain(&entries, relay),
            false => writer.encoder.encode(&entries, relay, writer.compress_bytes_min),
        };
        let batch = match urgency {
            AckUrgency::Immediate => Kind::Batch(bytes.into()),
            AckUrgency::Unhurried => Kind::UnhurriedBatch(bytes.into()),
        };
        wire::build_frame_for_log_entries(batch, &entries)
    }
}
