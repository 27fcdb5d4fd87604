//! Handing over partitions that this node no longer holds.
//!
//! A layout takes over when those that gain partitions have synced from a
//! majority; what only this node holds may not be among that. So this node goes
//! on telling the replicas what it has and feeding them what they lack, whether it
//! lost the partition today or while it was away.
//!
//! Once every replica has said that it holds all of it, and for `release_after_ms` none has lost its
//! link (a replica that restarts may have forgotten what it had not synced), the records are compared
//! with a replica's, and released. What the comparison finds missing is transferred first.
//! While a change of the layout is under way nothing is released: it may be taken back.

use std::time::Duration;

use sojourn_model::session::{Partition, ReplicaId};

use super::{Contained, Context, Core, Effect, Held, Message};
use crate::vectors::PartitionVectors;

/// Partitions that a node held and others have taken over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Handover {
    /// How many it still keeps.
    pub partitions: usize,
    /// Of how many of them not every replica has said that it holds all that this node does.
    pub unconfirmed: usize,
}

impl Core {
    /// Tells each connected replica what it has not said to hold of partitions
    /// that are not this node's; its answer says what to feed it.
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

    /// What this node keeps of partitions that are not its own.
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

    /// What this node holds of partitions that its peer no longer does and has told about.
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
            // A former replica does not learn of retirements, so the reply repeats its origins that are retired here.
            if !self.topology.holds(from, *partition) {
                let retired = held.retired(*partition);
                vector.dots.extend(theirs.dots.iter().filter(|(origin, _)| retired.contains(**origin)));
            }
            (*partition, vector)
        };
        mine.map(vector).collect()
    }

    /// How far this node has handed over what is no longer its own.
    #[must_use]
    pub fn handover(&self, held: &dyn Held) -> Handover {
        let left = self.left(held);
        let unconfirmed = left.keys().filter(|partition| !self.is_held_elsewhere(**partition, held)).count();
        Handover { partitions: left.len(), unconfirmed }
    }

    /// Every replica has said, on a link that is open, that it holds all that this node does.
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

    /// The records of partitions were compared with a replica's. What has come back to this node
    /// meanwhile, or has changed hands again, is not released.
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
                // As to a peer that the log cannot feed: it asks for all records.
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
