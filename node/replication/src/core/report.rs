//! Reports each peer's replication lag, reachability and round-trip time.

use std::collections::BTreeMap;
use std::time::Duration;

use sojourn_model::session::epoch::covers;
use sojourn_model::session::{Partition, ReplicaId, VersionVector};

use super::{Core, Held, Peer};

/// A peer that has had no link for this long is considered down. The delay gives links time to open after
/// startup.
const GONE_AFTER: Duration = Duration::from_secs(5);

/// The round-trip time that is assumed for a peer until one has been measured.
const ROUND_TRIP_UNMEASURED: Duration = Duration::from_millis(200);

/// The replication status of one peer, as seen from this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerState {
    /// The peer's replica ID.
    pub replica: ReplicaId,
    /// Whether a link to the peer is open.
    pub connected: bool,
    /// Whether the peer is catching up from the log because its send buffer overflowed.
    pub lagging: bool,
    /// The number of entries in shared partitions that the peer is not known to have. For a connected peer,
    /// this counts the entries that are queued, in flight or scheduled for catch-up.
    pub lag_entries: u64,
    /// How long the oldest undelivered entry has waited, in milliseconds. For a disconnected peer, this is
    /// the time since it disconnected.
    pub lag_ms: u64,
    /// The number of bytes that are buffered in memory for the peer.
    pub buffered_bytes: u64,
    /// The last measured round-trip time, in microseconds.
    pub round_trip_us: Option<u64>,
}

impl Core {
    /// Returns whether `peer` has reported having every entry in `wanted`. Always `false` without an open
    /// link, because the peer may have crashed and lost unsynced entries.
    #[must_use]
    pub fn is_known_to_hold(&self, peer: ReplicaId, partition: Partition, wanted: &VersionVector) -> bool {
        let holds =
            |peer: &Peer| peer.confirmed.get(&partition).is_some_and(|confirmed| covers(confirmed, wanted));
        self.peers.get(&peer).is_some_and(|peer| peer.link.is_some() && holds(peer))
    }

    /// Returns the longest time that any open link has gone without receiving a message.
    #[must_use]
    pub fn silence(&self, now: Duration) -> Duration {
        let links = self.peers.values().filter_map(|peer| peer.link.as_ref());
        links.map(|link| now.saturating_sub(link.last_heard)).max().unwrap_or_default()
    }

    /// Returns when the last message arrived on the open link to `peer`.
    #[must_use]
    pub fn last_heard(&self, peer: ReplicaId) -> Option<Duration> {
        Some(self.peers.get(&peer)?.link.as_ref()?.last_heard)
    }

    /// Returns the last measured round-trip time to `peer`, or a default if there is no measurement.
    #[must_use]
    pub fn round_trip(&self, peer: ReplicaId) -> Duration {
        let link = self.peers.get(&peer).and_then(|peer| peer.link.as_ref());
        link.and_then(|link| link.round_trip).unwrap_or(ROUND_TRIP_UNMEASURED)
    }

    /// Returns the expected round-trip time to each peer that is not considered down.
    #[must_use]
    pub fn round_trips(&self, now: Duration) -> BTreeMap<ReplicaId, Duration> {
        let round_trip = |peer: &Peer| match &peer.link {
            Some(link) => Some(link.round_trip.unwrap_or(ROUND_TRIP_UNMEASURED)),
            None if now.saturating_sub(peer.disconnected_since) < GONE_AFTER => Some(ROUND_TRIP_UNMEASURED),
            None => None,
        };
        self.peers.iter().filter_map(|(id, peer)| Some((*id, round_trip(peer)?))).collect()
    }

    /// Returns the replication status of every peer, ordered by replica ID.
    #[must_use]
    pub fn peers(&self, now: Duration, held: &dyn Held) -> Vec<PeerState> {
        self.peers.iter().map(|(id, peer)| peer.state(*id, now, held)).collect()
    }
}

impl Peer {
    fn state(&self, replica: ReplicaId, now: Duration, held: &dyn Held) -> PeerState {
        let Some(link) = &self.link else {
            return PeerState {
                replica,
                connected: false,
                lagging: false,
                lag_entries: self.lacks(held),
                lag_ms: millis(now.saturating_sub(self.disconnected_since)),
                buffered_bytes: 0,
                round_trip_us: None,
            };
        };
        let ranges: u64 = link.catch_up.values().map(|range| range.until.saturating_sub(range.after)).sum();
        // Check all in-flight entries, not only the first: an entry from the log can be older than entries
        // sent before it.
        let on_their_way = link.in_flight.iter().chain(link.waiting.front()).map(|outbound| outbound.since);
        let to_be_read = link.catch_up.values().map(|range| range.since);
        let since = on_their_way.chain(link.lagging_since).chain(to_be_read).min();
        PeerState {
            replica,
            connected: true,
            lagging: link.lagging_since.is_some(),
            lag_entries: ranges + (link.in_flight.len() + link.waiting.len()) as u64,
            lag_ms: since.map_or(0, |since| millis(now.saturating_sub(since))),
            buffered_bytes: link.buffered_bytes() as u64,
            round_trip_us: link.round_trip.map(|time| u64::try_from(time.as_micros()).unwrap_or(u64::MAX)),
        }
    }

    fn lacks(&self, held: &dyn Held) -> u64 {
        let lacks_of = |partition| {
            let known = self.delivered.get(partition);
            let ours = held.vector(*partition).dots.into_iter();
            ours.map(move |(origin, seq)| seq.saturating_sub(known.map_or(0, |known| known.get(&origin))))
                .sum::<u64>()
        };
        self.shared.iter().map(lacks_of).sum()
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
