//! Decides when a write may be acknowledged without violating the neighbors' read leases.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::time::Duration;

use sojourn_model::session::{Partition, ReplicaId};

use super::LEASE;
use crate::core::Core;

/// How long a local write must still wait before it is acknowledged, and whether it has been replicated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Awaiting {
    /// The monotonic time until which the write must wait, unless the remaining replicas acknowledge it
    /// sooner.
    pub until: Duration,
    /// Whether another replica has the write in memory, so that it survives a crash of this process.
    pub is_replicated: bool,
}

impl Core {
    /// Returns how long this node's write `seq` must wait before it is acknowledged. `written_at` must not be
    /// earlier than the time at which the write was applied.
    #[must_use]
    pub fn awaiting(&self, partition: Partition, seq: u64, written_at: Duration, now: Duration) -> Awaiting {
        let me = self.topology.me();
        let mut awaiting = Awaiting { until: Duration::ZERO, is_replicated: false };
        for id in self.topology.neighbours(partition).filter(|id| self.topology.serves(*id, partition)) {
            let Some(peer) = self.peers.get(&id) else { continue };
            if peer.link.is_some() && peer.covers(partition, me, seq) {
                awaiting.is_replicated = true;
                continue;
            }
            // Also wait for a replica without a lease, as long as it keeps up. This applies backpressure to
            // writers.
            let granted_at = self.leases.neighbors.get(&id).and_then(|neighbor| neighbor.granted_at);
            let since = if self.keeps_up(id, now) { Some(written_at) } else { granted_at };
            awaiting.until = awaiting.until.max(since.map_or(Duration::ZERO, |since| since + LEASE));
        }
        if !self.leases.neighbors.is_empty() {
            awaiting.until = awaiting.until.max(self.leases.unknown_leases_until);
        }
        // Grants issued after the write list it, so only earlier leases matter. They all expire within one
        // lease duration.
        awaiting.until = awaiting.until.min(written_at + LEASE);
        awaiting
    }

    /// Returns whether a neighbor is acknowledging this node's writes within one lease duration.
    pub(super) fn keeps_up(&self, id: ReplicaId, now: Duration) -> bool {
        let Some(link) = self.peers.get(&id).and_then(|peer| peer.link.as_ref()) else { return false };
        let oldest = link.in_flight.front().into_iter().chain(link.waiting.front());
        let me = self.topology.me();
        link.lagging_since.is_none()
            && oldest.into_iter().all(|outbound| now.saturating_sub(outbound.since) < LEASE)
            && link.catch_up.keys().all(|(_, origin)| *origin != me)
    }
}
