//! Decides when a write may be acknowledged without violating the neighbors' read leases, and whether a
//! failover has overtaken it.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::time::Duration;

use sojourn_model::session::{Partition, ReplicaId};

use super::LEASE_DURATION;
use crate::core::ReplicationCore;

/// How long a local write must still wait before it is acknowledged to the client, and whether it has been
/// replicated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteAckStatus {
    /// The monotonic time until which the client's response waits for replicas to receive the write. After
    /// that time, the write may be acknowledged even if some replicas still lack it.
    pub replication_wait_deadline: Duration,
    /// Whether another replica has the write in memory, so that it survives a crash of this process.
    pub is_replicated: bool,
}

/// What this node knows about failovers away from it. A neighbor that considers this node down takes over its
/// partitions, possibly without its latest writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FailoverStatus {
    /// Increases whenever a neighbor reports that it has considered this node down.
    pub(super) reported_count: u64,
    /// The monotonic time before which no further failover can happen.
    pub(super) none_before: Duration,
}

impl FailoverStatus {
    /// Returns whether a failover may have happened between the time of this status and the time `until`.
    /// Returns `None` if the neighbors must respond again before `current` can settle that.
    #[must_use]
    pub fn has_failed_over(self, until: Duration, current: Self) -> Option<bool> {
        if until < self.none_before {
            Some(false)
        } else if current.reported_count != self.reported_count {
            Some(true)
        } else {
            (until < current.none_before).then_some(false)
        }
    }
}

impl ReplicationCore {
    /// Returns when the local write numbered `seq` may be acknowledged to the client, and whether another
    /// replica has it. The acknowledgment waits for the region's other replicas, which could otherwise serve
    /// stale reads.
    ///
    /// `written_at` must be at or after the time at which the write was applied.
    #[must_use]
    pub fn write_ack_status(
        &self,
        partition: Partition,
        seq: u64,
        written_at: Duration,
        now: Duration,
    ) -> WriteAckStatus {
        let me = self.topology.local_origin();
        let mut status = WriteAckStatus { replication_wait_deadline: Duration::ZERO, is_replicated: false };
        for id in self
            .topology
            .other_replicas_in_region(partition)
            .filter(|id| self.topology.serves_reads(*id, partition))
        {
            let Some(peer) = self.peers.get(&id) else { continue };
            if peer.link.is_some() && peer.is_entry_delivered(partition, me, seq) {
                status.is_replicated = true;
                continue;
            }
            // Also wait for a replica without a lease, as long as it keeps up. This applies backpressure to
            // writers.
            let granted_at = self
                .leases
                .same_region_peers
                .get(&id)
                .and_then(|neighbor| neighbor.last_lease_granted_to_peer_at);
            let since =
                if self.is_peer_keeping_up_with_writes(id, now) { Some(written_at) } else { granted_at };
            status.replication_wait_deadline = status
                .replication_wait_deadline
                .max(since.map_or(Duration::ZERO, |since| since + LEASE_DURATION));
        }
        if !self.leases.same_region_peers.is_empty() {
            status.replication_wait_deadline =
                status.replication_wait_deadline.max(self.leases.previously_granted_leases_expire_at);
        }
        // Grants issued after the write list it, so only earlier leases matter. They all expire within one
        // lease duration.
        status.replication_wait_deadline = status.replication_wait_deadline.min(written_at + LEASE_DURATION);
        status
    }

    /// Returns whether node `id` is keeping up with this node's writes. It is not if it must catch up on them
    /// from the log, or if it has left a write unacknowledged for `LEASE_DURATION`.
    pub(super) fn is_peer_keeping_up_with_writes(&self, id: ReplicaId, now: Duration) -> bool {
        let Some(link) = self.peers.get(&id).and_then(|peer| peer.link.as_ref()) else { return false };
        let oldest = link.in_flight_entries.front().into_iter().chain(link.send_queue.front());
        let me = self.topology.local_origin();
        link.buffer_overflowed_at.is_none()
            && oldest.into_iter().all(|outbound| now.saturating_sub(outbound.queued_at) < LEASE_DURATION)
            && link.catch_up_ranges.keys().all(|(_, origin)| *origin != me)
    }
}
