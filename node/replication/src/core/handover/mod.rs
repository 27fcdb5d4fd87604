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

use super::{Contained, Context, Core, Effect, Held, Message};
use crate::vectors::PartitionVectors;

/// The progress of handing over the partitions that are no longer assigned to this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Handover {
    /// The number of unassigned partitions that this node still stores.
    pub partitions: usize,
    /// The number of stored, unassigned partitions for which some replica has not yet confirmed having all of
    /// this node's entries.
    pub unconfirmed: usize,
}

impl Core {
    /// Sends each connected replica the version vectors of unassigned partitions that it has not confirmed
    /// yet. Its reply determines which entries to send. Also starts the record comparison for completed
    /// handovers.
    pub(super) fn hand_over(&mut self, context: &mut Context<'_>) {
        let left = self.left(context.held);
        for (id, peer) in self.peers.iter().filter(|(_, peer)| peer.link.is_some()) {
            let vectors = self.lacking(*id, peer, &left);
            if !vectors.is_empty() {
                context.send(*id, Message::Vectors { vectors, reply_wanted: true });
            }
        }
        self.look_what_is_held_elsewhere(&left, context);
    }

    /// Returns the version vectors of the partitions that this node still stores but is no longer assigned.
    fn left(&self, held: &dyn Held) -> PartitionVectors {
        let kept = self.topology.not_held().filter(|partition| held.is_kept(*partition));
        kept.map(|partition| (partition, held.vector(partition))).collect()
    }

    fn lacking(&self, id: ReplicaId, peer: &super::Peer, left: &PartitionVectors) -> PartitionVectors {
        let lacks = |(partition, vector): &(&_, &sojourn_model::session::VersionVector)| {
            let said = |origin| peer.confirmed.get(*partition).map_or(0, |confirmed| confirmed.get(origin));
            let covered = vector.dots.iter().all(|(origin, seq)| said(origin) >= *seq);
            self.topology.holds(id, **partition) && !covered
        };
        left.iter().filter(lacks).map(|(partition, vector)| (*partition, vector.clone())).collect()
    }

    /// Returns this node's version vectors for the partitions in `peer_vectors`. This includes partitions
    /// that the peer is handing over, which the two nodes no longer share.
    pub(super) fn handed_over(
        &self,
        from: ReplicaId,
        theirs: &PartitionVectors,
        held: &dyn Held,
    ) -> PartitionVectors {
        let me = self.topology.me().replica;
        let mine = theirs.iter().filter(|(partition, _)| self.topology.holds(me, **partition));
        let vector = |(partition, theirs): (&Partition, &sojourn_model::session::VersionVector)| {
            let mut vector = held.vector(*partition);
            // A former replica is not notified of retirements. Echo its entries for the origins that are
            // retired here, so that it sees them as confirmed.
            if !self.topology.holds(from, *partition) {
                let retired = held.retired(*partition);
                vector.dots.extend(theirs.dots.iter().filter(|(origin, _)| retired.contains(**origin)));
            }
            (*partition, vector)
        };
        mine.map(vector).collect()
    }

    /// Returns the progress of handing over the partitions that are no longer assigned to this node.
    #[must_use]
    pub fn handover(&self, held: &dyn Held) -> Handover {
        let left = self.left(held);
        let unconfirmed = left.keys().filter(|partition| !self.is_held_elsewhere(**partition, held)).count();
        Handover { partitions: left.len(), unconfirmed }
    }

    /// Returns whether every replica has confirmed, on a link that is still open, that it has all of this
    /// node's entries of the partition. Always `false` during a layout change.
    fn is_held_elsewhere(&self, partition: Partition, held: &dyn Held) -> bool {
        let wanted = held.seen(partition);
        let mut replicas = self.topology.serving(partition).peekable();
        if sojourn_model::injected_bug!(HandoverIsAssumed) {
            return true;
        }
        !self.topology.is_changing()
            && replicas.peek().is_some()
            && replicas.all(|replica| self.is_known_to_hold(replica, partition, &wanted))
    }

    fn look_what_is_held_elsewhere(&mut self, left: &PartitionVectors, context: &mut Context<'_>) {
        let held_elsewhere: Vec<Partition> = left
            .keys()
            .copied()
            .filter(|partition| self.is_held_elsewhere(*partition, context.held))
            .collect();
        // A partition that is no longer confirmed, for example after a link has closed, starts its waiting
        // time again.
        self.held_elsewhere.retain(|partition, _| held_elsewhere.contains(partition));
        for partition in held_elsewhere {
            self.held_elsewhere.entry(partition).or_insert(context.now);
        }
        let patience = Duration::from_millis(self.config.release_after_ms);
        let is_due = |since: &Duration| context.now.saturating_sub(*since) >= patience;
        let due = self.held_elsewhere.iter().filter(|(_, since)| is_due(since));
        let due: Vec<Partition> = due.map(|(partition, _)| *partition).collect();
        if !due.is_empty() && !self.comparing {
            self.comparing = true;
            context.effects.push(Effect::CompareRecords(due));
        }
    }

    /// Releases the partitions whose records a replica fully has. Skips any partition that was reassigned or
    /// became unconfirmed during the comparison.
    pub(super) fn records_compared(
        &mut self,
        compared: Vec<(Partition, Contained)>,
        context: &mut Context<'_>,
    ) {
        self.comparing = false;
        let mut released = Vec::new();
        for (partition, contained) in compared {
            if self.held_elsewhere.remove(&partition).is_none() || !self.topology.is_left(partition) {
                continue;
            }
            match contained {
                Contained::Whole => released.push(partition),
                // Report a truncated log, which makes the replica request a transfer of the records.
                Contained::Not(replica) if self.is_connected(replica) => {
                    context.send(replica, Message::LogTruncated(vec![partition]));
                }
                Contained::Not(_) | Contained::Unknown => {}
            }
        }
        if !released.is_empty() {
            context.effects.push(Effect::Release(released));
        }
    }
}

#[cfg(test)]
mod tests;
