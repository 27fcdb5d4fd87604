//! PURE. When a write may be acknowledged.

use std::time::Duration;

use sojourn_model::session::{Partition, ReplicaId};

use super::LEASE;
use crate::core::Core;

/// What a write of this node still waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Awaiting {
    /// It waits until this time on the monotonic clock, unless the missing replicas confirm it sooner.
    pub until: Duration,
    /// Another replica has it in memory, so it survives the end of this process.
    pub is_replicated: bool,
}

impl Core {
    /// What this node's write `seq` waits for. `written_at` is not before the write was applied.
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
            // A replica without a lease is awaited too while it keeps up: that is the backpressure on writers.
            let granted_at = self.leases.neighbors.get(&id).and_then(|neighbor| neighbor.granted_at);
            let since = if self.keeps_up(id, now) { Some(written_at) } else { granted_at };
            awaiting.until = awaiting.until.max(since.map_or(Duration::ZERO, |since| since + LEASE));
        }
        if !self.leases.neighbors.is_empty() {
            awaiting.until = awaiting.until.max(self.leases.unknown_leases_until);
        }
        // Grants after the write list it, so only earlier ones matter.
        awaiting.until = awaiting.until.min(written_at + LEASE);
        awaiting
    }

    /// Whether a neighbor confirms this node's writes within the time of a lease.
    pub(super) fn keeps_up(&self, id: ReplicaId, now: Duration) -> bool {
        let Some(link) = self.peers.get(&id).and_then(|peer| peer.link.as_ref()) else { return false };
        let oldest = link.in_flight.front().into_iter().chain(link.waiting.front());
        let me = self.topology.me();
        link.lagging_since.is_none()
            && oldest.into_iter().all(|outbound| now.saturating_sub(outbound.since) < LEASE)
            && link.catch_up.keys().all(|(_, origin)| *origin != me)
    }
}
