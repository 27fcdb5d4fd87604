//! Retires old incarnations of nodes, so that version vectors and causal tokens do not grow with each
//! restart.
//!
//! For each partition, the replica with the lowest ID proposes new *floors*: the last retired incarnation of
//! each node (`session/retired.rs`). Every member votes. If each member has either exactly the proposed
//! entries or no data of the partition, the replicas drop these origins from their vectors. Nothing is
//! retired while a member is unreachable or runs an older version, or during rebalancing.
//!
//! Votes are not persisted. A replica that later loses entries reports too few retired entries, so a peer
//! sends it the floors. The replica then detects the mismatch, and repairs the partition with a transfer. A
//! new replica obtains the floors in the same way.
//!
//! This module is pure: it uses no clock, randomness or I/O.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use sojourn_model::session::{Origin, Partition, ReplicaId, Retired};

use super::{Context, Core, Effect, Held, Message};
use crate::vectors::PartitionVectors;

/// The time between voting rounds, in multiples of `gossip_stall_ms`.
const ROUND_STALLS: u32 = 5;

/// The retired origins of each partition.
pub type PartitionFloors = BTreeMap<Partition, Retired>;

#[derive(Default)]
pub(super) struct Retirement {
    round: u64,
    began_at: Duration,
    /// The proposed floors that no member has rejected in this round.
    proposed: PartitionFloors,
    awaited: BTreeSet<ReplicaId>,
}

impl Retirement {
    pub(super) fn new(now: Duration) -> Self {
        Self { began_at: now, ..Self::default() }
    }

    /// Cancels the current round, because its votes apply to an outdated membership or layout.
    pub(super) fn cancel(&mut self) {
        self.proposed.clear();
    }
}

impl Core {
    /// Starts a voting round if one is due, and proposes the origins that can be retired.
    pub(super) fn propose_retirement(&mut self, context: &mut Context<'_>) {
        let interval = Duration::from_millis(self.config.gossip_stall_ms) * ROUND_STALLS;
        let can_vote = |peer: &super::Peer| peer.link.is_some() && peer.supports_recovery;
        if context.now < self.retirement.began_at + interval
            || self.topology.is_changing()
            || !self.peers.values().all(can_vote)
        {
            return;
        }
        let me = self.topology.me();
        // An origin can write no more once its node runs a later incarnation or has been removed.
        let is_over = |origin: Origin| match self.peers.get(&origin.replica) {
            Some(peer) => peer.origin.is_some_and(|running| origin.incarnation < running.incarnation),
            None if origin.replica == me.replica => origin.incarnation < me.incarnation,
            None => self.topology.is_removed(origin.replica),
        };
        let deferred = context.held.deferred_origins();
        let led =
            self.topology.partitions().filter(|it| self.topology.serving(*it).min() == Some(me.replica));
        let propose = |partition| {
            let retired = context.held.retired(partition);
            let floors = retired.extended(&context.held.vector(partition), is_over);
            (floors != retired && self.accepts(partition, &floors, &deferred, context.held))
                .then_some((partition, floors))
        };
        let round = self.retirement.round + 1;
        let proposed: PartitionFloors = led.filter_map(propose).collect();
        let awaited: BTreeSet<ReplicaId> = self.peers.keys().copied().collect();
        for peer in awaited.iter().filter(|_| !proposed.is_empty()) {
            context.send(*peer, Message::RetireProposal { round, floors: proposed.clone() });
        }
        self.retirement = Retirement { round, began_at: context.now, proposed, awaited };
        // Without peers there are no votes to wait for, so the round completes immediately.
        self.conclude_retirement(context);
    }

    /// Returns whether this node has exactly the entries that `floors` would retire, with none beyond a gap
    /// or deferred.
    fn accepts(
        &self,
        partition: Partition,
        floors: &Retired,
        deferred: &BTreeSet<Origin>,
        held: &dyn Held,
    ) -> bool {
        let retired = held.retired(partition);
        retired.agrees(&held.vector(partition), floors)
            && retired.agrees(&held.seen(partition), floors)
            && !deferred.iter().chain([&self.topology.me()]).any(|origin| floors.contains(*origin))
    }

    pub(super) fn vote(
        &self,
        to: ReplicaId,
        round: u64,
        floors: &PartitionFloors,
        context: &mut Context<'_>,
    ) {
        let me = self.topology.me().replica;
        let held = context.held;
        let deferred = held.deferred_origins();
        let objects = |(partition, floors): &(&Partition, &Retired)| {
            (self.topology.holds(me, **partition) || held.is_kept(**partition))
                && !self.accepts(**partition, floors, &deferred, held)
        };
        let rejected = floors.iter().filter(objects).map(|(partition, _)| *partition).collect();
        context.send(to, Message::RetireVote { round, rejected });
    }

    pub(super) fn count_vote(
        &mut self,
        from: ReplicaId,
        round: u64,
        rejected: &[Partition],
        context: &mut Context<'_>,
    ) {
        if round == self.retirement.round && self.retirement.awaited.remove(&from) {
            rejected.iter().for_each(|partition| drop(self.retirement.proposed.remove(partition)));
            self.conclude_retirement(context);
        }
    }

    fn conclude_retirement(&mut self, context: &mut Context<'_>) {
        if !self.retirement.awaited.is_empty() || self.retirement.proposed.is_empty() {
            return;
        }
        let floors = std::mem::take(&mut self.retirement.proposed);
        for (id, peer) in self.peers.iter().filter(|(_, peer)| peer.link.is_some()) {
            let shared = peer.shared.iter().filter_map(|it| Some((*it, floors.get(it)?.clone())));
            let shared: PartitionFloors = shared.collect();
            if !shared.is_empty() {
                context.send(*id, Message::Retired(shared));
            }
        }
        self.retire(floors, context);
    }

    /// Handles origins that a peer has retired. This node retires them too if it has their entries, and
    /// requests a transfer if it lacks some.
    pub(super) fn follow_retirement(
        &mut self,
        from: ReplicaId,
        mut floors: PartitionFloors,
        context: &mut Context<'_>,
    ) {
        let me = self.topology.me().replica;
        let held = context.held;
        let deferred = held.deferred_origins();
        let mut behind = Vec::new();
        floors.retain(|partition, floors| {
            if !self.topology.holds(me, *partition) {
                return false;
            }
            let accepts = self.accepts(*partition, floors, &deferred, held);
            if !accepts && held.retired(*partition).entries() < floors.entries() {
                behind.push(*partition);
            }
            accepts
        });
        self.retire(floors, context);
        self.log_truncated(from, behind, context);
    }

    fn retire(&mut self, floors: PartitionFloors, context: &mut Context<'_>) {
        let is_retired = |(partition, origin): &(Partition, Origin)| {
            floors.get(partition).is_some_and(|floors| floors.contains(*origin))
        };
        self.peers.values_mut().for_each(|peer| peer.stalls.retain(|key, _| !is_retired(key)));
        if !floors.is_empty() {
            context.effects.push(Effect::Retire(floors));
        }
    }

    /// Sends a peer the floors of each partition in which its version vector counts fewer retired entries
    /// than this node's.
    pub(super) fn share_floors(&self, to: ReplicaId, theirs: &PartitionVectors, context: &mut Context<'_>) {
        if !self.peers.get(&to).is_some_and(|peer| peer.supports_recovery) {
            return;
        }
        let shared = theirs.iter().filter(|(partition, _)| self.topology.holds(to, **partition));
        let ahead = shared.filter_map(|(partition, vector)| {
            let retired = context.held.retired(*partition);
            (retired.entries() > vector.get(&Origin::RETIRED)).then_some((*partition, retired))
        });
        let ahead: PartitionFloors = ahead.collect();
        if !ahead.is_empty() {
            context.send(to, Message::Retired(ahead));
        }
    }
}
