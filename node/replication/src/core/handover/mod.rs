//! Hands over the partitions that are no longer assigned to this node, and then releases their data.
//!
//! A new layout takes effect once the new replicas have synced from a majority. That majority may lack writes
//! that only this node has. This node therefore keeps sending its version vectors and missing entries to the
//! replicas, even if it lost the partition while it was down.
//!
//! A partition is released in three steps:
//!
//! 1. Every replica reports that it has all of this node's entries.
//! 2. No replica loses its link for `release_after_ms`. A replica that restarts may have lost unsynced
//!    entries.
//! 3. This node compares its records with a replica's. If the replica lacks any data, a transfer runs first.
//!
//! Nothing is released during a layout change, because the change may be reverted.

use std::time::Duration;

use sojourn_model::session::{Partition, ReplicaId};

use super::{
    Effect, EventContext, LocalStorageView, PeerControlMessage, RecordComparisonOutcome, ReplicationCore,
};
use crate::vectors::PartitionVectors;

/// The progress of handing over the partitions that are no longer assigned to this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HandoverProgress {
    /// The number of partitions that have moved to other nodes, but that this node still stores.
    pub partitions: usize,
    /// The number of partitions that have moved to other nodes, but whose new replicas have not all confirmed
    /// that they have this node's log entries.
    pub unconfirmed: usize,
}

impl ReplicationCore {
    /// Continues sending this node's data to the new replicas of the partitions that were reassigned.
    ///
    /// Exchanges version vectors with each connected replica that may still lack log entries, to find out
    /// which entries to send. Once all replicas have them, starts a final comparison of records before the
    /// local copy is deleted.
    pub(super) fn advance_handover(&mut self, context: &mut EventContext<'_>) {
        let unassigned = self.vectors_of_moved_partitions(context.local_state);
        for (id, _) in self.peers.iter().filter(|(_, peer)| peer.link.is_some()) {
            let vectors = self.partitions_where_peer_is_behind(*id, &unassigned, context.local_state);
            if !vectors.is_empty() {
                context.send_message(*id, PeerControlMessage::Vectors { vectors, reply_wanted: true });
            }
        }
        self.verify_handover_before_deletion(&unassigned, context);
    }

    /// Returns the version vectors of the partitions that this node still stores but is no longer assigned.
    fn vectors_of_moved_partitions(&self, local_state: &dyn LocalStorageView) -> PartitionVectors {
        let stored = self
            .topology
            .partitions_not_assigned_locally()
            .filter(|partition| local_state.is_kept(*partition));
        stored.map(|partition| (partition, local_state.vector(partition))).collect()
    }

    /// Returns the partitions that replica `id` has yet to confirm. This must use the same condition as
    /// [`Self::is_handover_confirmed`], which also counts entries after a gap. Otherwise, the handover would
    /// wait for a confirmation that this node never requests.
    fn partitions_where_peer_is_behind(
        &self,
        id: ReplicaId,
        unassigned: &PartitionVectors,
        local_state: &dyn LocalStorageView,
    ) -> PartitionVectors {
        let is_unconfirmed = |(partition, _): &(&Partition, &sojourn_model::session::VersionVector)| {
            self.topology.is_replica_of(id, **partition)
                && !self.is_peer_known_to_have_entries(id, **partition, &local_state.seen(**partition))
        };
        unassigned
            .iter()
            .filter(is_unconfirmed)
            .map(|(partition, vector)| (*partition, vector.clone()))
            .collect()
    }

    /// Returns this node's version vectors for the partitions in `peer_vectors`, to send as the reply.
    ///
    /// Partitions that have moved away from the peer are included. The peer uses them to work out which log
    /// entries it must still send.
    pub(super) fn version_vectors_for_reply(
        &self,
        from: ReplicaId,
        peer_vectors: &PartitionVectors,
        local_state: &dyn LocalStorageView,
    ) -> PartitionVectors {
        let me = self.topology.local_origin().replica;
        let assigned =
            peer_vectors.iter().filter(|(partition, _)| self.topology.is_replica_of(me, **partition));
        let vector = |(partition, peer_vectors): (&Partition, &sojourn_model::session::VersionVector)| {
            let mut vector = local_state.vector(*partition);
            // A former replica is not notified of retirements. Echo its entries for the origins that are
            // retired here, so that it sees them as confirmed.
            if !self.topology.is_replica_of(from, *partition) {
                let retired = local_state.retired_origins(*partition);
                vector.dots.extend(peer_vectors.dots.iter().filter(|(origin, _)| retired.contains(**origin)));
            }
            (*partition, vector)
        };
        assigned.map(vector).collect()
    }

    /// Returns the progress of handing over the partitions that are no longer assigned to this node.
    #[must_use]
    pub fn handover_progress(&self, local_state: &dyn LocalStorageView) -> HandoverProgress {
        let unassigned = self.vectors_of_moved_partitions(local_state);
        let unconfirmed = unassigned
            .keys()
            .filter(|partition| !self.is_handover_confirmed(**partition, local_state))
            .count();
        HandoverProgress { partitions: unassigned.len(), unconfirmed }
    }

    /// Returns whether every replica of the partition has confirmed that it has all of this node's log
    /// entries. A confirmation counts only while its connection stays open. Returns `false` during
    /// rebalancing, because the new partition assignment may still be canceled.
    fn is_handover_confirmed(&self, partition: Partition, local_state: &dyn LocalStorageView) -> bool {
        let wanted = local_state.seen(partition);
        let mut replicas = self.topology.serving_replicas(partition).peekable();
        if sojourn_model::injected_bug!(HandoverIsAssumed) {
            return true;
        }
        !self.topology.is_rebalancing()
            && replicas.peek().is_some()
            && replicas.all(|replica| self.is_peer_known_to_have_entries(replica, partition, &wanted))
    }

    fn verify_handover_before_deletion(
        &mut self,
        unassigned: &PartitionVectors,
        context: &mut EventContext<'_>,
    ) {
        let confirmed: Vec<Partition> = unassigned
            .keys()
            .copied()
            .filter(|partition| self.is_handover_confirmed(*partition, context.local_state))
            .collect();
        // A partition that is no longer confirmed, for example after a link has closed, starts its waiting
        // time again.
        self.new_replicas_caught_up_since.retain(|partition, _| confirmed.contains(partition));
        for partition in confirmed {
            self.new_replicas_caught_up_since.entry(partition).or_insert(context.now);
        }
        let release_delay = Duration::from_millis(self.config.release_after_ms);
        let is_due = |since: &Duration| context.now.saturating_sub(*since) >= release_delay;
        let due = self.new_replicas_caught_up_since.iter().filter(|(_, since)| is_due(since));
        let due: Vec<Partition> = due.map(|(partition, _)| *partition).collect();
        if !due.is_empty() && !self.is_pre_deletion_check_running {
            self.is_pre_deletion_check_running = true;
            context.effects.push(Effect::CompareRecords(due));
        }
    }

    /// Deletes each partition that has moved away from this node, if the comparison shows that another
    /// replica has all its records.
    ///
    /// A partition is kept if it has since been assigned back to this node, or if it is no longer certain
    /// that the new replicas have its log entries.
    pub(super) fn on_records_compared(
        &mut self,
        compared: Vec<(Partition, RecordComparisonOutcome)>,
        context: &mut EventContext<'_>,
    ) {
        self.is_pre_deletion_check_running = false;
        let mut released = Vec::new();
        for (partition, comparison) in compared {
            if self.new_replicas_caught_up_since.remove(&partition).is_none()
                || !self.topology.is_not_assigned_to_this_node(partition)
            {
                continue;
            }
            match comparison {
                RecordComparisonOutcome::Whole => released.push(partition),
                // Report a truncated log, which makes the replica request a transfer of the records.
                RecordComparisonOutcome::Not(replica) if self.is_connected(replica) => {
                    context.send_message(replica, PeerControlMessage::LogTruncated(vec![partition]));
                }
                RecordComparisonOutcome::Not(_) | RecordComparisonOutcome::Unknown => {}
            }
        }
        if !released.is_empty() {
            context.effects.push(Effect::Release(released));
        }
    }
}

#[cfg(test)]
mod tests;
