//! The state of one open link: its queued entries, in-flight entries and catch-up ranges.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use sojourn_base::env::ClockReading;
use sojourn_model::session::{Origin, Partition};
use sojourn_storage::engine::LogEntry;

use super::copy_pacer::CopyPacer;
use super::{Heartbeat, LocalStorageView};
use crate::config::ReplicationConfig;
use crate::vectors::PartitionVectors;

/// The fixed number of bytes that each log entry counts against a send buffer's limit, in addition to its
/// payload.
const ENTRY_OVERHEAD_BYTES: usize = 64;

/// Returns the number of bytes that a log entry counts against a send buffer's limit.
pub(super) fn entry_size_bytes(entry: &LogEntry) -> usize {
    entry.fragment.len() + ENTRY_OVERHEAD_BYTES
}

/// An entry that is queued for a peer, or sent but not yet acknowledged.
#[derive(Clone)]
pub(super) struct OutboundEntry {
    pub(super) entry: Arc<LogEntry>,
    pub(super) peer_should_relay_to_its_region: bool,
    pub(super) queued_at: Duration,
}

/// How an entry that was passed to [`Link::enqueue`] will reach the peer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DeliveryPath {
    SendQueue,
    CatchUpFromLog,
}

/// A range of sequence numbers that a lagging peer lacks. The entries must be read from the log and sent to
/// the peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CatchUpRange {
    /// The exclusive start of the range, as a sequence number. It advances as entries are sent.
    pub(super) after_seq: u64,
    /// The last sequence number in the range.
    pub(super) last_seq: u64,
    pub(super) peer_should_relay_to_its_region: bool,
    /// The monotonic time at which this node first noticed that the peer lacks an entry in this range.
    pub(super) missing_since: Duration,
}

/// A queue of log entries that are waiting to be sent to a peer, oldest first.
#[derive(Default)]
pub(super) struct SendQueue {
    entries: VecDeque<OutboundEntry>,
    size_bytes: usize,
}

impl SendQueue {
    pub(super) fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn front(&self) -> Option<&OutboundEntry> {
        self.entries.front()
    }

    fn push(&mut self, outbound: OutboundEntry) {
        self.size_bytes += entry_size_bytes(&outbound.entry);
        self.entries.push_back(outbound);
    }

    /// Appends the entry, or drops it if the queue would exceed `bytes_max`.
    pub(super) fn push_if_fits(&mut self, outbound: OutboundEntry, bytes_max: usize) {
        if self.size_bytes + entry_size_bytes(&outbound.entry) <= bytes_max {
            self.push(outbound);
        }
    }

    /// Removes and returns the next batch of entries, which all have the same `peer_should_relay_to_its_region` value and
    /// total at most `bytes_max` bytes. If `may_exceed` is `true`, the first entry is taken even if it is
    /// larger than that.
    fn take_batch(
        &mut self,
        bytes_max: usize,
        may_exceed: bool,
        config: &ReplicationConfig,
    ) -> Vec<OutboundEntry> {
        let mut batch: Vec<OutboundEntry> = Vec::new();
        let mut bytes = 0;
        while let Some(next) = self.entries.front() {
            let with_next = bytes + entry_size_bytes(&next.entry);
            let fits = match batch.first() {
                None => may_exceed || with_next <= bytes_max,
                Some(first) => {
                    first.peer_should_relay_to_its_region == next.peer_should_relay_to_its_region
                        && with_next <= bytes_max.min(config.batch_bytes_max)
                        && batch.len() < config.batch_entries_max
                }
            };
            if !fits {
                break;
            }
            bytes = with_next;
            batch.extend(self.entries.pop_front());
        }
        self.size_bytes -= bytes;
        batch
    }
}

/// The send queues, flow control and heartbeat state of one open link to a peer.
pub(super) struct Link {
    pub(super) id: u64,
    pub(super) send_queue: SendQueue,
    /// Copies of urgent entries, such as revocations. They are sent before `send_queue` and before entries
    /// from the log, so that a backlog does not delay them.
    pub(super) urgent_queue: SendQueue,
    pub(super) in_flight_entries: VecDeque<OutboundEntry>,
    pub(super) in_flight_bytes: usize,
    /// The number of entries that the peer has acknowledged since the link was opened.
    pub(super) acked_entry_count: u64,
    pub(super) last_ack_at: Duration,
    /// When this node last sent digest samples.
    pub(super) sampled_at: Duration,
    /// The number of entries received from the peer since the link was opened.
    pub(super) received_entry_count: u64,
    /// The monotonic time at which the send buffer overflowed, or `None` if the peer is keeping up. While it
    /// is set, new entries are not queued, and are later sent from the log instead.
    pub(super) buffer_overflowed_at: Option<Duration>,
    pub(super) catch_up_ranges: BTreeMap<(Partition, Origin), CatchUpRange>,
    /// The send buffer space that is reserved for the result of an in-flight log read, in bytes. `None` if no
    /// read is in flight.
    pub(super) bytes_reserved_for_log_read: Option<usize>,
    pub(super) copy_pacer: CopyPacer,
    /// This node's replication progress, as last reported to the peer in the link's heartbeats: the highest
    /// sequence number received, per partition and writing node.
    pub(super) last_vectors_reported_to_peer: PartitionVectors,
    /// Whether this node has received and compared the peer's version vectors in the current exchange. It is
    /// reset when this node starts a new exchange.
    pub(super) has_compared_version_vectors: bool,
    /// Whether the peer has sent its version vectors on this link.
    pub(super) has_received_version_vectors: bool,
    /// Whether this node can open connections to the peer. Forwarding requests to the peer requires such a
    /// connection.
    pub(super) is_dialable: bool,
    pub(super) last_message_at: Duration,
    pub(super) round_trip_time: Option<Duration>,
    /// When the peer's last heartbeat was sent (in microseconds on the peer's clock) and when it arrived (on
    /// the local monotonic clock). `None` before the first heartbeat.
    last_heartbeat_sent_and_received_at: Option<(u64, Duration)>,
}

impl Link {
    pub(super) fn new(id: u64, now: Duration) -> Self {
        Self {
            id,
            send_queue: SendQueue::default(),
            urgent_queue: SendQueue::default(),
            in_flight_entries: VecDeque::new(),
            in_flight_bytes: 0,
            acked_entry_count: 0,
            last_ack_at: now,
            sampled_at: now,
            received_entry_count: 0,
            buffer_overflowed_at: None,
            catch_up_ranges: BTreeMap::new(),
            bytes_reserved_for_log_read: None,
            copy_pacer: CopyPacer::new(),
            last_vectors_reported_to_peer: PartitionVectors::new(),
            has_compared_version_vectors: false,
            has_received_version_vectors: false,
            is_dialable: true,
            last_message_at: now,
            round_trip_time: None,
            last_heartbeat_sent_and_received_at: None,
        }
    }

    /// Returns the total number of bytes that count against the link's buffer limit.
    pub(super) fn buffered_bytes(&self) -> usize {
        self.send_queue.size_bytes
            + self.urgent_queue.size_bytes
            + self.in_flight_bytes
            + self.bytes_reserved_for_log_read.unwrap_or(0)
    }

    /// Queues a log entry for sending to the peer. If the send buffer is full, remembers only the entry's
    /// sequence number, and later reads the entry back from the log.
    ///
    /// If `in_order` is `true`, also does so whenever earlier entries from the same writer are waiting to be
    /// read back. This keeps the writer's entries in order.
    pub(super) fn enqueue(
        &mut self,
        partition: Partition,
        outbound: OutboundEntry,
        in_order: bool,
        bytes_max: usize,
    ) -> DeliveryPath {
        let has_room = self.buffered_bytes() + entry_size_bytes(&outbound.entry) <= bytes_max
            || sojourn_model::injected_bug!(BufferHasNoBound);
        if !has_room {
            self.buffer_overflowed_at.get_or_insert(outbound.queued_at);
        }
        if self.buffer_overflowed_at.is_some()
            || in_order && self.catch_up_ranges.contains_key(&(partition, outbound.entry.origin))
        {
            self.add_to_catch_up_ranges(partition, &outbound);
            return DeliveryPath::CatchUpFromLog;
        }
        self.send_queue.push(outbound);
        DeliveryPath::SendQueue
    }

    /// Adds an entry's sequence number to the ranges that must be read from the log and sent to the peer.
    fn add_to_catch_up_ranges(&mut self, partition: Partition, outbound: &OutboundEntry) {
        let seq = outbound.entry.seq;
        let peer_should_relay_to_its_region = outbound.peer_should_relay_to_its_region;
        let range = self.catch_up_ranges.entry((partition, outbound.entry.origin)).or_insert(CatchUpRange {
            after_seq: seq.saturating_sub(1),
            last_seq: seq,
            peer_should_relay_to_its_region,
            missing_since: outbound.queued_at,
        });
        range.after_seq = range.after_seq.min(seq.saturating_sub(1));
        range.last_seq = range.last_seq.max(seq);
        range.peer_should_relay_to_its_region |= peer_should_relay_to_its_region;
    }

    /// Removes the next batch that may be sent, and marks it as in flight. Returns its entries, and whether
    /// the peer must forward them within its region. Urgent entries, such as revocations, go first and ignore
    /// the flow-control window.
    pub(super) fn take_batch(&mut self, config: &ReplicationConfig) -> Option<(Vec<Arc<LogEntry>>, bool)> {
        let batch = if self.urgent_queue.front().is_some() {
            self.urgent_queue.take_batch(usize::MAX, true, config)
        } else {
            let window_bytes_free = config.in_flight_bytes_max.saturating_sub(self.in_flight_bytes);
            // With nothing in flight, one entry may exceed the window. Otherwise, an oversized entry could
            // never be sent.
            self.send_queue.take_batch(window_bytes_free, self.in_flight_bytes == 0, config)
        };
        let relay = batch.first()?.peer_should_relay_to_its_region;
        let entries = batch.iter().map(|outbound| outbound.entry.clone()).collect();
        batch.into_iter().for_each(|outbound| self.mark_in_flight(outbound));
        Some((entries, relay))
    }

    pub(super) fn mark_in_flight(&mut self, outbound: OutboundEntry) {
        self.in_flight_bytes += entry_size_bytes(&outbound.entry);
        self.in_flight_entries.push_back(outbound);
    }

    /// Applies the peer's acknowledgment of the first `entries` entries sent on this link, and returns the
    /// newly acknowledged ones. Returns `None` if that count has decreased or exceeds the number of entries
    /// sent.
    pub(super) fn apply_ack(&mut self, entries: u64, now: Duration) -> Option<Vec<OutboundEntry>> {
        let newly_acked = entries.checked_sub(self.acked_entry_count)?;
        let newly_acked = usize::try_from(newly_acked)
            .ok()
            .filter(|newly_acked| *newly_acked <= self.in_flight_entries.len())?;
        self.acked_entry_count = entries;
        self.last_ack_at = now;
        self.copy_pacer.record_ack(entries, now);
        let acked: Vec<OutboundEntry> = self.in_flight_entries.drain(..newly_acked).collect();
        self.in_flight_bytes -= acked.iter().map(|outbound| entry_size_bytes(&outbound.entry)).sum::<usize>();
        Some(acked)
    }

    /// Builds the next heartbeat for this link. It includes the send time of the peer's last heartbeat, so
    /// that the peer can measure the round-trip time.
    pub(super) fn build_heartbeat(&self, now: ClockReading, engine: &dyn LocalStorageView) -> Heartbeat {
        let echo_delay = |at: Duration| now.monotonic.saturating_sub(at);
        let (echo_us, echo_delay) = self
            .last_heartbeat_sent_and_received_at
            .map_or((0, Duration::ZERO), |(sent_us, at)| (sent_us, echo_delay(at)));
        Heartbeat {
            sent_us: duration_to_micros(now.monotonic),
            echo_us,
            held_us: duration_to_micros(echo_delay),
            wall_ms: now.wall_ms,
            first_log_block_not_fsynced: engine.first_log_block_not_fsynced(),
        }
    }

    /// Records a received heartbeat, and returns the measured round-trip time. Returns `None` if the peer has
    /// not yet received a heartbeat from this node, because the measurement needs one.
    pub(super) fn record_heartbeat(&mut self, heartbeat: Heartbeat, now: Duration) -> Option<Duration> {
        self.last_heartbeat_sent_and_received_at = Some((heartbeat.sent_us, now));
        if heartbeat.echo_us == 0 {
            return None;
        }
        // Subtract the time that the peer waited before echoing. Both terms are durations on a single clock,
        // so skew does not matter.
        let round_trip_us =
            duration_to_micros(now).saturating_sub(heartbeat.echo_us).saturating_sub(heartbeat.held_us);
        self.round_trip_time = Some(Duration::from_micros(round_trip_us));
        self.round_trip_time
    }

    /// Returns whether no heartbeat has arrived on this link yet.
    pub(super) fn is_awaiting_first_heartbeat(&self) -> bool {
        self.last_heartbeat_sent_and_received_at.is_none()
    }

    /// Consumes the link and returns its in-flight and queued entries, so that they can be sent through
    /// another peer.
    pub(super) fn into_unacked_entries(self) -> impl Iterator<Item = OutboundEntry> {
        self.in_flight_entries.into_iter().chain(self.send_queue.entries)
    }
}

fn duration_to_micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
