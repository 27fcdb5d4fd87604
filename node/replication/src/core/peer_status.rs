//! Reports each peer's replication lag, reachability and round-trip time.

use std::collections::BTreeMap;
use std::time::Duration;

use crdts::CvRDT;
use sojourn_model::session::epoch::includes_all_writes;
use sojourn_model::session::{Partition, ReplicaId, VersionVector};

use super::{LocalStorageView, Peer, ReplicationCore};
use crate::vectors::PartitionVectors;

/// A peer that has had no link for this long is considered down. The delay gives links time to open after
/// startup.
const PEER_DOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// The round-trip time that is assumed for a peer until one has been measured.
const DEFAULT_ROUND_TRIP_TIME: Duration = Duration::from_millis(200);

/// The replication status of one peer, as seen from this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerState {
    /// The peer's replica ID.
    pub replica: ReplicaId,
    /// Whether a link to the peer is open.
    pub connected: bool,
    /// Whether this node's send buffer for the peer has overflowed, so that the peer is catching up from the
    /// log.
    pub lagging: bool,
    /// The number of log entries that the peer should have but is not known to have. For a connected peer,
    /// these are the entries that are queued, in flight, or waiting to be read from the log.
    pub lag_entries: u64,
    /// How long the oldest undelivered entry has waited, in milliseconds. For a disconnected peer, this is
    /// the time since it disconnected.
    pub lag_ms: u64,
    /// The number of bytes that are buffered in memory for the peer.
    pub buffered_bytes: u64,
    /// The last measured round-trip time, in microseconds.
    pub round_trip_us: Option<u64>,
}

impl ReplicationCore {
    /// Returns whether `peer` has reported having every log entry in `wanted`. Always returns `false` for a
    /// disconnected peer, because it may have crashed and lost unsynced entries.
    #[must_use]
    pub fn is_peer_known_to_have_entries(
        &self,
        peer: ReplicaId,
        partition: Partition,
        wanted: &VersionVector,
    ) -> bool {
        let holds = |peer: &Peer| {
            peer.applied_version_vectors
                .get(&partition)
                .is_some_and(|confirmed| includes_all_writes(confirmed, wanted))
        };
        self.peers.get(&peer).is_some_and(|peer| peer.link.is_some() && holds(peer))
    }

    /// Returns the writes that at least one other replica has applied, or `None` unless all have reported theirs.
    pub(crate) fn writes_applied_by_any_peer(&self) -> Option<PartitionVectors> {
        let mut applied = PartitionVectors::new();
        for peer in self.peers.values() {
            for partition in &peer.shared_partitions {
                let reported = peer.applied_version_vectors.get(partition).filter(|_| peer.link.is_some())?;
                applied.entry(*partition).or_default().merge(reported.clone());
            }
        }
        Some(applied)
    }

    /// Returns the longest time that any open link has gone without receiving a message.
    #[must_use]
    pub fn longest_link_silence(&self, now: Duration) -> Duration {
        let links = self.peers.values().filter_map(|peer| peer.link.as_ref());
        links.map(|link| now.saturating_sub(link.last_message_at)).max().unwrap_or_default()
    }

    /// Returns the monotonic time at which the last message from `peer` arrived, or `None` if there is no
    /// open link to it.
    #[must_use]
    pub fn last_message_at(&self, peer: ReplicaId) -> Option<Duration> {
        Some(self.peers.get(&peer)?.link.as_ref()?.last_message_at)
    }

    /// Returns the last measured round-trip time to `peer`, or a default if there is no measurement.
    #[must_use]
    pub fn round_trip_time(&self, peer: ReplicaId) -> Duration {
        let link = self.peers.get(&peer).and_then(|peer| peer.link.as_ref());
        link.and_then(|link| link.round_trip_time).unwrap_or(DEFAULT_ROUND_TRIP_TIME)
    }

    /// Returns the expected round-trip time to each peer that is not considered down.
    #[must_use]
    pub fn round_trip_times(&self, now: Duration) -> BTreeMap<ReplicaId, Duration> {
        let round_trip = |peer: &Peer| match &peer.link {
            Some(link) => Some(link.round_trip_time.unwrap_or(DEFAULT_ROUND_TRIP_TIME)),
            None if now.saturating_sub(peer.disconnected_since) < PEER_DOWN_TIMEOUT => {
                Some(DEFAULT_ROUND_TRIP_TIME)
            }
            None => None,
        };
        self.peers.iter().filter_map(|(id, peer)| Some((*id, round_trip(peer)?))).collect()
    }

    /// Returns the replication status of every peer, ordered by replica ID.
    #[must_use]
    pub fn peer_states(&self, now: Duration, local_state: &dyn LocalStorageView) -> Vec<PeerState> {
        self.peers.iter().map(|(id, peer)| peer.replication_status(*id, now, local_state)).collect()
    }
}

impl Peer {
    fn replication_status(
        &self,
        replica: ReplicaId,
        now: Duration,
        local_state: &dyn LocalStorageView,
    ) -> PeerState {
        let Some(link) = &self.link else {
            return PeerState {
                replica,
                connected: false,
                lagging: false,
                lag_entries: self.count_undelivered_entries(local_state),
                lag_ms: duration_to_millis(now.saturating_sub(self.disconnected_since)),
                buffered_bytes: 0,
                round_trip_us: None,
            };
        };
        let catch_up_entries: u64 =
            link.catch_up_ranges.values().map(|range| range.last_seq.saturating_sub(range.after_seq)).sum();
        // Check all in-flight entries, not only the first: an entry from the log can be older than entries
        // sent before it.
        let queued_times =
            link.in_flight_entries.iter().chain(link.send_queue.front()).map(|outbound| outbound.queued_at);
        let catch_up_times = link.catch_up_ranges.values().map(|range| range.missing_since);
        let since = queued_times.chain(link.buffer_overflowed_at).chain(catch_up_times).min();
        PeerState {
            replica,
            connected: true,
            lagging: link.buffer_overflowed_at.is_some(),
            lag_entries: catch_up_entries + (link.in_flight_entries.len() + link.send_queue.len()) as u64,
            lag_ms: since.map_or(0, |since| duration_to_millis(now.saturating_sub(since))),
            buffered_bytes: link.buffered_bytes() as u64,
            round_trip_us: link
                .round_trip_time
                .map(|time| u64::try_from(time.as_micros()).unwrap_or(u64::MAX)),
        }
    }

    fn count_undelivered_entries(&self, local_state: &dyn LocalStorageView) -> u64 {
        let count_in_partition = |partition| {
            let known = self.writes_known_to_be_received.get(partition);
            let local_dots = local_state.vector(*partition).dots.into_iter();
            local_dots
                .map(move |(origin, seq)| seq.saturating_sub(known.map_or(0, |known| known.get(&origin))))
                .sum::<u64>()
        };
        self.shared_partitions.iter().map(count_in_partition).sum()
    }
}

fn duration_to_millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
