//! Determines which replicas a write of this node is waiting for.

use std::time::Duration;

use sojourn_model::session::{Partition, ReplicaId};

use crate::core::{EventContext, ReplicationCore};
use crate::in_sync::{LEASE_DURATION, Nodes, delay_tolerance};

/// How long a write waits before this node checks whether its knowledge of the replicas is outdated.
const ACK_WAIT_BEFORE_VECTOR_EXCHANGE: Duration = Duration::from_millis(50);

/// Whether a local write must still wait before it is acknowledged to the client, and whether it has been
/// replicated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteAckStatus {
    /// Zero if every replica in the in-sync set has applied the write. Otherwise, a monotonic time in the future
    /// at which to check again.
    pub replication_wait_deadline: Duration,
    /// Whether another replica has the write in memory, so that it survives a crash of this process.
    pub is_replicated: bool,
}

impl ReplicationCore {
    /// Returns whether the local write numbered `seq` is waiting for a replica in the in-sync set, which could
    /// otherwise serve stale reads, and whether another replica has it.
    #[must_use]
    pub fn write_ack_status(
        &self,
        partition: Partition,
        seq: u64,
        written_at: Duration,
        now: Duration,
    ) -> WriteAckStatus {
        let mut status = WriteAckStatus { replication_wait_deadline: Duration::ZERO, is_replicated: false };
        for (_, is_awaited) in self.member_replicas(partition, seq) {
            if is_awaited {
                status.replication_wait_deadline = now.max(written_at) + LEASE_DURATION;
            } else {
                status.is_replicated = true;
            }
        }
        status
    }

    /// Returns the partition's other replicas in the in-sync set, and whether the write is waiting for each.
    pub(crate) fn member_replicas(
        &self,
        partition: Partition,
        seq: u64,
    ) -> impl Iterator<Item = (ReplicaId, bool)> {
        let me = self.topology.local_origin();
        let members = self.topology.serving_neighbors(partition).filter(|id| self.in_sync().is_member(*id));
        members.map(move |id| {
            let has_received = self
                .peers
                .get(&id)
                .is_some_and(|peer| peer.link.is_some() && peer.is_entry_delivered(partition, me, seq));
            (id, self.in_sync().must_wait_for(id, has_received))
        })
    }

    /// Returns whether a write survives a crash of the whole region once the nodes in `synced` have it on disk. Any later
    /// set either includes one of them, or knows that its replicas are behind.
    pub(crate) fn is_durable_in_region(&self, partition: Partition, synced: &Nodes) -> bool {
        let mut members =
            self.topology.serving_neighbors(partition).filter(|id| self.in_sync().is_member(*id));
        self.in_sync().is_majority(synced)
            || self.in_sync().has_leases() && members.all(|id| synced.contains(&id))
    }

    /// Returns whether no entry is waiting to be sent to `peer`.
    pub(crate) fn has_sent_all_entries(&self, peer: ReplicaId) -> bool {
        let link = self.peers.get(&peer).and_then(|peer| peer.link.as_ref());
        link.is_some_and(|link| link.send_queue.front().is_none() && link.catch_up_ranges.is_empty())
    }

    /// Returns the member that is to blame for a write's delay. If several replicas are late, the cause is
    /// probably the load or this node.
    pub(super) fn investigate_delayed_write(
        &mut self,
        (partition, seq, waited): (Partition, u64, Duration),
        context: &mut EventContext<'_>,
    ) -> Option<ReplicaId> {
        if waited < ACK_WAIT_BEFORE_VECTOR_EXCHANGE {
            return None;
        }
        let awaited: Vec<ReplicaId> = self
            .member_replicas(partition, seq)
            .filter_map(|(id, is_awaited)| is_awaited.then_some(id))
            .collect();
        for id in &awaited {
            // Acknowledgments count only without gaps. If nothing that old is in flight, the replica got an earlier
            // write in another way or not at all, and only its version vectors show which.
            let Some(link) = self.peers.get(id).and_then(|peer| peer.link.as_ref()) else { continue };
            let is_in_flight = link
                .in_flight_entries
                .front()
                .is_some_and(|oldest| context.now >= oldest.queued_at + waited / 2);
            if !is_in_flight && link.catch_up_ranges.is_empty() {
                self.start_version_vector_exchange(*id, true, context);
            }
        }
        match awaited[..] {
            [only] if waited >= delay_tolerance(self.region_sync.is_busy) * LEASE_DURATION => Some(only),
            _ => None,
        }
    }
}
