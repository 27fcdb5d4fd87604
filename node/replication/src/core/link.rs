//! One open link: what waits, what is under way, what the log still has to feed.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use sojourn_base::env::Now;
use sojourn_model::session::{Origin, Partition};
use sojourn_storage::engine::LogEntry;

use super::{Beat, Held};
use crate::config::ReplicationConfig;
use crate::vectors::PartitionVectors;

/// What an entry takes in a buffer besides its fragment, in bytes.
const ENTRY_OVERHEAD_BYTES: usize = 64;

/// What an entry counts against a buffer's limit.
pub(super) fn cost_bytes(entry: &LogEntry) -> usize {
    entry.fragment.len() + ENTRY_OVERHEAD_BYTES
}

/// An entry on its way to a peer.
#[derive(Clone)]
pub(super) struct Outbound {
    pub(super) entry: Arc<LogEntry>,
    pub(super) relay: bool,
    pub(super) since: Duration,
}

/// Where [`Link::enqueue`] has put an entry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Placement {
    Queue,
    Log,
}

/// Entries of one origin that the log feeds to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Range {
    /// Everything up to here was sent.
    pub(super) after: u64,
    /// Done when this was sent.
    pub(super) until: u64,
    pub(super) relay: bool,
    /// When the peer was first known to lack any of them.
    pub(super) since: Duration,
}

/// Entries that wait for room in the window, oldest first.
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

    /// Drops the entry if the queue would exceed `bytes_max`.
    pub(super) fn push_within(&mut self, outbound: Outbound, bytes_max: usize) {
        if self.bytes + cost_bytes(&outbound.entry) <= bytes_max {
            self.push(outbound);
        }
    }

    /// Removes the next batch: entries with the same relay flag, of at most `room` bytes. `may_exceed` admits one entry
    /// of any size.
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

pub(super) struct Link {
    pub(super) id: u64,
    pub(super) waiting: Queue,
    /// Copies that go ahead of `waiting` and of the log; see `priority`.
    pub(super) urgent: Queue,
    pub(super) in_flight: VecDeque<Outbound>,
    pub(super) in_flight_bytes: usize,
    /// Entries confirmed by the peer since the link was opened.
    pub(super) confirmed: u64,
    pub(super) acknowledged_at: Duration,
    /// Entries taken from the peer since the link was opened.
    pub(super) taken: u64,
    /// More than the buffer may hold was to be sent: the log feeds the peer.
    pub(super) lagging_since: Option<Duration>,
    pub(super) catch_up: BTreeMap<(Partition, Origin), Range>,
    /// Reserved for the page of the log that is being read.
    pub(super) reading_bytes: Option<usize>,
    /// The version vectors that this node has sent on the link.
    pub(super) vectors_sent: PartitionVectors,
    /// The peer's vectors have been compared since the link was opened.
    pub(super) compared: bool,
    /// The peer has sent its vectors on this link.
    pub(super) has_vectors: bool,
    /// This node can open connections to the peer, which forwarded requests need.
    pub(super) is_dialable: bool,
    pub(super) last_heard: Duration,
    pub(super) round_trip: Option<Duration>,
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

    /// Everything that counts against the buffer's limit.
    pub(super) fn buffered_bytes(&self) -> usize {
        self.waiting.bytes + self.urgent.bytes + self.in_flight_bytes + self.reading_bytes.unwrap_or(0)
    }

    /// Queues an entry, or remembers only its position if the buffer is full. With `in_order` it does not overtake
    /// entries of its origin that the log still has to feed.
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

    /// Remembers that an entry must be read from the log.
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

    /// Takes the next batch that may be sent, and its relay flag. Urgent entries go first and ignore the window.
    pub(super) fn take_batch(&mut self, config: &ReplicationConfig) -> Option<(Vec<Arc<LogEntry>>, bool)> {
        let batch = if self.urgent.front().is_some() {
            self.urgent.take_batch(usize::MAX, true, config)
        } else {
            let room = config.in_flight_bytes_max.saturating_sub(self.in_flight_bytes);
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

    /// Takes a cumulative confirmation; `None` if more was confirmed than sent.
    pub(super) fn confirm(&mut self, entries: u64, now: Duration) -> Option<Vec<Outbound>> {
        let newly = entries.checked_sub(self.confirmed)?;
        let newly = usize::try_from(newly).ok().filter(|newly| *newly <= self.in_flight.len())?;
        self.confirmed = entries;
        self.acknowledged_at = now;
        let confirmed: Vec<Outbound> = self.in_flight.drain(..newly).collect();
        self.in_flight_bytes -= confirmed.iter().map(|outbound| cost_bytes(&outbound.entry)).sum::<usize>();
        Some(confirmed)
    }

    /// A heartbeat to send.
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

    /// A heartbeat was received; gives the round trip that it measures.
    pub(super) fn heard(&mut self, beat: Beat, now: Duration) -> Option<Duration> {
        self.echo = Some((beat.sent_us, now));
        if beat.echo_us == 0 {
            return None;
        }
        let away_us = micros(now).saturating_sub(beat.echo_us).saturating_sub(beat.held_us);
        self.round_trip = Some(Duration::from_micros(away_us));
        self.round_trip
    }

    /// No heartbeat was received yet.
    pub(super) fn is_unheard(&self) -> bool {
        self.echo.is_none()
    }

    /// Where everything unconfirmed was headed, for another way there.
    pub(super) fn into_unconfirmed(self) -> impl Iterator<Item = Outbound> {
        self.in_flight.into_iter().chain(self.waiting.entries)
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
