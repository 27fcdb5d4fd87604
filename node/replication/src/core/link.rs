//! The state of one open link: its queued entries, in-flight entries and catch-up ranges.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use sojourn_base::env::Now;
use sojourn_model::session::{Origin, Partition};
use sojourn_storage::engine::LogEntry;

use super::{Beat, Held};
use crate::config::ReplicationConfig;
use crate::vectors::PartitionVectors;

/// The buffer space that an entry takes in addition to its fragment, in bytes.
const ENTRY_OVERHEAD_BYTES: usize = 64;

/// Returns the number of bytes that an entry counts against a buffer's limit.
pub(super) fn cost_bytes(entry: &LogEntry) -> usize {
    entry.fragment.len() + ENTRY_OVERHEAD_BYTES
}

/// An entry that is queued for a peer, or sent but not yet acknowledged.
#[derive(Clone)]
pub(super) struct Outbound {
    pub(super) entry: Arc<LogEntry>,
    pub(super) relay: bool,
    pub(super) since: Duration,
}

/// How an entry that was passed to [`Link::enqueue`] will reach the peer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Placement {
    Queue,
    Log,
}

/// A range of one origin's entries that must be read from the log and sent to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Range {
    /// The sequence number after which the range starts. It advances as entries are sent.
    pub(super) after: u64,
    /// The last sequence number in the range.
    pub(super) until: u64,
    pub(super) relay: bool,
    /// When the peer was first known to lack an entry in this range.
    pub(super) since: Duration,
}

/// Entries that are waiting for room in the flow-control window, oldest first.
#[derive(Default)]
pub(super) struct Queue {
    entries: VecDeque<Outbound>,
    bytes: usize,
}

impl Queue {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn front(&self) -> Option<&Outbound> {
        self.entries.front()
    }

    fn push(&mut self, outbound: Outbound) {
        self.bytes += cost_bytes(&outbound.entry);
        self.entries.push_back(outbound);
    }

    /// Appends the entry, or drops it if the queue would exceed `bytes_max`.
    pub(super) fn push_within(&mut self, outbound: Outbound, bytes_max: usize) {
        if self.bytes + cost_bytes(&outbound.entry) <= bytes_max {
            self.push(outbound);
        }
    }

    /// Removes and returns the next batch: consecutive entries with the same relay flag, up to `bytes_max` in
    /// total. With `may_exceed`, the first entry may have any size.
    fn take_batch(&mut self, room: usize, may_exceed: bool, config: &ReplicationConfig) -> Vec<Outbound> {
        let mut batch: Vec<Outbound> = Vec::new();
        let mut bytes = 0;
        while let Some(next) = self.entries.front() {
            let with_next = bytes + cost_bytes(&next.entry);
            let fits = match batch.first() {
                None => may_exceed || with_next <= room,
                Some(first) => {
                    first.relay == next.relay
                        && with_next <= room.min(config.batch_bytes_max)
                        && batch.len() < config.batch_entries_max
                }
            };
            if !fits {
                break;
            }
            bytes = with_next;
            batch.extend(self.entries.pop_front());
        }
        self.bytes -= bytes;
        batch
    }
}

/// The send queues, flow control and heartbeat state of one open link to a peer.
pub(super) struct Link {
    pub(super) id: u64,
    pub(super) waiting: Queue,
    /// Copies of urgent entries, which are sent ahead of `send_queue` and of catch-up. See the `priority`
    /// module.
    pub(super) urgent: Queue,
    pub(super) in_flight: VecDeque<Outbound>,
    pub(super) in_flight_bytes: usize,
    /// The number of entries that the peer has acknowledged since the link was opened.
    pub(super) confirmed: u64,
    pub(super) acknowledged_at: Duration,
    /// The number of entries received from the peer since the link was opened.
    pub(super) taken: u64,
    /// When the send buffer overflowed. While this is set, new entries reach the peer from the log instead of
    /// being queued.
    pub(super) lagging_since: Option<Duration>,
    pub(super) catch_up: BTreeMap<(Partition, Origin), Range>,
    /// The buffer space that is reserved for the log page being read, or `None` if no read is in flight.
    pub(super) reading_bytes: Option<usize>,
    /// The highest sequence numbers that this node has reported with its heartbeats on this link.
    pub(super) vectors_sent: PartitionVectors,
    /// Whether the peer's version vectors have been compared since this node last started a vector exchange.
    pub(super) compared: bool,
    /// Whether the peer has sent its version vectors on this link.
    pub(super) has_vectors: bool,
    /// Whether this node can open connections to the peer, which it needs to forward requests.
    pub(super) is_dialable: bool,
    pub(super) last_heard: Duration,
    pub(super) round_trip: Option<Duration>,
    /// The `sent_us` of the peer's last heartbeat, and the local time at which it arrived.
    echo: Option<(u64, Duration)>,
}

impl Link {
    pub(super) fn new(id: u64, now: Duration) -> Self {
        Self {
            id,
            waiting: Queue::default(),
            urgent: Queue::default(),
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            confirmed: 0,
            acknowledged_at: now,
            taken: 0,
            lagging_since: None,
            catch_up: BTreeMap::new(),
            reading_bytes: None,
            vectors_sent: PartitionVectors::new(),
            compared: false,
            has_vectors: false,
            is_dialable: true,
            last_heard: now,
            round_trip: None,
            echo: None,
        }
    }

    /// Returns the total number of bytes that count against the link's buffer limit.
    pub(super) fn buffered_bytes(&self) -> usize {
        self.waiting.bytes + self.urgent.bytes + self.in_flight_bytes + self.reading_bytes.unwrap_or(0)
    }

    /// Queues an entry. If the buffer is full, records only the entry's position, so that it is sent from the
    /// log later.
    ///
    /// With `in_order`, the entry never overtakes entries of the same origin that are still to be sent from
    /// the log.
    pub(super) fn enqueue(
        &mut self,
        partition: Partition,
        outbound: Outbound,
        in_order: bool,
        bytes_max: usize,
    ) -> Placement {
        let has_room = self.buffered_bytes() + cost_bytes(&outbound.entry) <= bytes_max
            || sojourn_model::injected_bug!(BufferHasNoBound);
        if !has_room {
            self.lagging_since.get_or_insert(outbound.since);
        }
        if self.lagging_since.is_some()
            || in_order && self.catch_up.contains_key(&(partition, outbound.entry.origin))
        {
            self.feed_from_log(partition, &outbound);
            return Placement::Log;
        }
        self.waiting.push(outbound);
        Placement::Queue
    }

    /// Adds an entry's position to the ranges that must be sent from the log.
    fn feed_from_log(&mut self, partition: Partition, outbound: &Outbound) {
        let (seq, relay) = (outbound.entry.seq, outbound.relay);
        let range = self.catch_up.entry((partition, outbound.entry.origin)).or_insert(Range {
            after: seq.saturating_sub(1),
            until: seq,
            relay,
            since: outbound.since,
        });
        range.after = range.after.min(seq.saturating_sub(1));
        range.until = range.until.max(seq);
        range.relay |= relay;
    }

    /// Removes the next batch that may be sent, marks it as in flight, and returns it with its relay flag.
    /// Urgent entries go first and ignore the flow-control window.
    pub(super) fn take_batch(&mut self, config: &ReplicationConfig) -> Option<(Vec<Arc<LogEntry>>, bool)> {
        let batch = if self.urgent.front().is_some() {
            self.urgent.take_batch(usize::MAX, true, config)
        } else {
            let room = config.in_flight_bytes_max.saturating_sub(self.in_flight_bytes);
            // With nothing in flight, one entry may exceed the window. Otherwise, an oversized entry could
            // never be sent.
            self.waiting.take_batch(room, self.in_flight_bytes == 0, config)
        };
        let relay = batch.first()?.relay;
        let entries = batch.iter().map(|outbound| outbound.entry.clone()).collect();
        batch.into_iter().for_each(|outbound| self.sent(outbound));
        Some((entries, relay))
    }

    pub(super) fn sent(&mut self, outbound: Outbound) {
        self.in_flight_bytes += cost_bytes(&outbound.entry);
        self.in_flight.push_back(outbound);
    }

    /// Applies a cumulative acknowledgment, and returns the newly acknowledged entries. Returns `None` if the
    /// count has decreased or exceeds the number of entries sent.
    pub(super) fn confirm(&mut self, entries: u64, now: Duration) -> Option<Vec<Outbound>> {
        let newly = entries.checked_sub(self.confirmed)?;
        let newly = usize::try_from(newly).ok().filter(|newly| *newly <= self.in_flight.len())?;
        self.confirmed = entries;
        self.acknowledged_at = now;
        let confirmed: Vec<Outbound> = self.in_flight.drain(..newly).collect();
        self.in_flight_bytes -= confirmed.iter().map(|outbound| cost_bytes(&outbound.entry)).sum::<usize>();
        Some(confirmed)
    }

    /// Builds the next heartbeat for this link, which echoes the last one received.
    pub(super) fn beat(&self, now: Now, engine: &dyn Held) -> Beat {
        let held = |at: Duration| now.monotonic.saturating_sub(at);
        let (echo_us, held) = self.echo.map_or((0, Duration::ZERO), |(sent_us, at)| (sent_us, held(at)));
        Beat {
            sent_us: micros(now.monotonic),
            echo_us,
            held_us: micros(held),
            wall_ms: now.wall_ms,
            synced_block: engine.synced_block(),
        }
    }

    /// Records a received heartbeat, and returns the round-trip time that it measures. Returns `None` if the
    /// heartbeat has no echo.
    pub(super) fn heard(&mut self, beat: Beat, now: Duration) -> Option<Duration> {
        self.echo = Some((beat.sent_us, now));
        if beat.echo_us == 0 {
            return None;
        }
        // Subtract the time that the peer waited before echoing. Both terms are durations on a single clock,
        // so skew does not matter.
        let away_us = micros(now).saturating_sub(beat.echo_us).saturating_sub(beat.held_us);
        self.round_trip = Some(Duration::from_micros(away_us));
        self.round_trip
    }

    /// Returns whether no heartbeat has arrived on this link yet.
    pub(super) fn is_unheard(&self) -> bool {
        self.echo.is_none()
    }

    /// Consumes the link and returns its in-flight and queued entries, for rerouting.
    pub(super) fn into_unconfirmed(self) -> impl Iterator<Item = Outbound> {
        self.in_flight.into_iter().chain(self.waiting.entries)
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
