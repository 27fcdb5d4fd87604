//! Answers the in-sync machine's questions from the core's state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use sojourn_model::session::{Origin, Partition, ReplicaId, VersionVector};

use crate::core::link::Link;
use crate::core::{LocalStorageView, Peer, Topology};
use crate::in_sync::{LEASE_DURATION, Surroundings};
use crate::vectors::PartitionVectors;

pub(super) struct CoreSurroundings<'a> {
    pub(super) topology: &'a Topology,
    pub(super) peers: &'a BTreeMap<ReplicaId, Peer>,
    pub(super) storage: &'a dyn LocalStorageView,
    pub(super) deferred_origins: BTreeSet<Origin>,
    pub(super) probe_delays: &'a BTreeMap<ReplicaId, Duration>,
    pub(super) lagging_member: Option<ReplicaId>,
    pub(super) is_busy: bool,
    pub(super) is_caught_up: bool,
    pub(super) now: Duration,
}

impl CoreSurroundings<'_> {
    fn link(&self, neighbor: ReplicaId) -> Option<&Link> {
        self.peers.get(&neighbor)?.link.as_ref()
    }
}

impl Surroundings for CoreSurroundings<'_> {
    fn writes_for(&self, neighbor: ReplicaId) -> PartitionVectors {
        let topology = self.topology;
        let regional_writes = |partition| {
            let mut vector = self.storage.vector(partition);
            topology.retain_regional_writes(&mut vector);
            (partition, vector)
        };
        // Include the partitions that have moved away, because this node may have been their last owner.
        let partitions =
            topology.all_partitions().filter(|partition| topology.serves_reads(neighbor, *partition));
        partitions.map(regional_writes).collect()
    }

    fn lacks(&self, partition: Partition, writes: &VersionVector) -> bool {
        self.topology.serves_reads(self.topology.local_origin().replica, partition)
            && self.storage.count_missing_entries(partition, writes) > 0
    }

    fn vector(&self, partition: Partition) -> VersionVector {
        self.storage.vector(partition)
    }

    fn has_deferred_entries(&self, neighbor: ReplicaId) -> bool {
        let origin = self.peers.get(&neighbor).and_then(|peer| peer.last_known_origin);
        origin.is_some_and(|origin| self.deferred_origins.contains(&origin))
    }

    fn is_lagging(&self, neighbor: ReplicaId, is_member: bool) -> bool {
        if is_member {
            return self.lagging_member == Some(neighbor);
        }
        let Some(link) = self.link(neighbor) else { return true };
        let mut oldest = link.in_flight_entries.front().into_iter().chain(link.send_queue.front());
        link.buffer_overflowed_at.is_some()
            || oldest.any(|outbound| self.now >= outbound.queued_at + LEASE_DURATION)
    }

    fn dial_delay(&self, neighbor: ReplicaId) -> Duration {
        match self.link(neighbor).is_some_and(|link| link.is_dialable) {
            true => self.probe_delays.get(&neighbor).copied().unwrap_or_default(),
            false => Duration::MAX,
        }
    }

    fn is_busy(&self) -> bool {
        self.is_busy
    }

    fn is_caught_up(&self) -> bool {
        self.is_caught_up
    }
}
