//! Retires old incarnations of nodes, so that version vectors and causal tokens do not grow with each
//! restart.
//!
//! For each partition, the replica with the lowest ID proposes the last incarnation of each node to retire
//! (`session/retired.rs`). Every member votes. If each member has either exactly the proposed entries or no
//! data of the partition, the replicas drop these origins from their vectors. Nothing is retired while a
//! member is unreachable or runs an older version, or during rebalancing.
//!
//! Votes are not persisted. A replica that later loses entries reports too few retired entries, so a peer
//! sends it the retired origins. The replica then detects the mismatch, and repairs the partition with a
//! transfer. A new replica learns the retired origins in the same way.
//!
//! Each partition keeps one floor per node: the last retired incarnation, and the number of retired writes. A
//! removed node therefore permanently leaves a floor in each partition that it wrote to.
//!
//! This module is pure: it uses no clock, randomness or I/O.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use sojourn_model::session::{Origin, Partition, ReplicaId, RetiredOrigins};

use super::{
    Effect, EventContext, LocalStorageView, PeerControlMessage, ReplicationCore, RetiredOriginsByPartition,
};
use crate::vectors::PartitionVectors;

/// The interval between votes on pruning version vectors, as a multiple of the `gossip_stall_ms` setting.
/// Each node restart adds an entry to the vectors, and pruning removes the obsolete ones.
const PRUNING_VOTE_INTERVAL_MULTIPLIER: u32 = 5;

#[derive(Default)]
pub(super) struct OriginRetirementVotingRound {
    round_number: u64,
    started_at: Duration,
    /// The past node incarnations that this node has proposed to remove from each partition's version vector.
    /// A partition is dropped from the proposal as soon as any node votes against it.
    origins_to_retire: RetiredOriginsByPartition,
    pending_voters: BTreeSet<ReplicaId>,
}

impl OriginRetirementVotingRound {
    pub(super) fn new(now: Duration) -> Self {
        Self { started_at: now, ..Self::default() }
    }

    /// Cancels the current vote on removing old node incarnations from version vectors. Call this when the
    /// membership or the partition assignment changes, because the votes cast so far are then outdated.
    pub(super) fn cancel(&mut self) {
        self.origins_to_retire.clear();
    }
}

impl ReplicationCore {
    /// Starts a vote among the nodes on pruning the version vectors, if enough time has passed since the last
    /// vote. The entries to prune belong to node processes that have since been restarted or removed from the
    /// cluster.
    pub(super) fn propose_origin_retirement(&mut self, context: &mut EventContext<'_>) {
        let interval = Duration::from_millis(self.config.gossip_stall_ms) * PRUNING_VOTE_INTERVAL_MULTIPLIER;
        let can_vote = |peer: &super::Peer| peer.link.is_some();
        if context.now < self.origin_retirement_round.started_at + interval
            || self.topology.is_rebalancing()
            || !self.peers.values().all(can_vote)
        {
            return;
        }
        let me = self.topology.local_origin();
        // An origin can write no more once its node runs a later incarnation or has been removed.
        let has_ended = |origin: Origin| match self.peers.get(&origin.replica) {
            Some(peer) => {
                peer.last_known_origin.is_some_and(|running| origin.incarnation < running.incarnation)
            }
            None if origin.replica == me.replica => origin.incarnation < me.incarnation,
            None => self.topology.is_removed(origin.replica),
        };
        let deferred = context.local_state.origins_with_deferred_writes();
        let led_partitions = self
            .topology
            .all_partitions()
            .filter(|it| self.topology.serving_replicas(*it).min() == Some(me.replica));
        let propose = |partition| {
            let retired = context.local_state.retired_origins(partition);
            let floors = retired.with_more_origins_retired(&context.local_state.vector(partition), has_ended);
            (floors != retired && self.can_retire_origins(partition, &floors, &deferred, context.local_state))
                .then_some((partition, floors))
        };
        let round_number = self.origin_retirement_round.round_number + 1;
        let origins_to_retire: RetiredOriginsByPartition = led_partitions.filter_map(propose).collect();
        let voters: BTreeSet<ReplicaId> = self.peers.keys().copied().collect();
        for peer in voters.iter().filter(|_| !origins_to_retire.is_empty()) {
            context.send_message(
                *peer,
                PeerControlMessage::OriginRetirementProposal {
                    voting_round: round_number,
                    retired_origins: origins_to_retire.clone(),
                },
            );
        }
        self.origin_retirement_round = OriginRetirementVotingRound {
            round_number,
            started_at: context.now,
            origins_to_retire,
            pending_voters: voters,
        };
        // Without peers there are no votes to wait for, so the round completes immediately.
        self.finish_retirement_round_if_all_voted(context);
    }

    /// Returns whether this node agrees to remove the old node incarnations in `proposal` from the
    /// partition's version vector.
    ///
    /// It agrees only if it has applied exactly the writes that the proposal counts for them, with no gaps.
    /// None of the incarnations may be this node's current one, or have writes that are still waiting to be
    /// applied (`deferred`).
    fn can_retire_origins(
        &self,
        partition: Partition,
        proposal: &RetiredOrigins,
        deferred: &BTreeSet<Origin>,
        local_state: &dyn LocalStorageView,
    ) -> bool {
        let retired = local_state.retired_origins(partition);
        retired.can_accept_retirement_proposal(&local_state.vector(partition), proposal)
            && retired.can_accept_retirement_proposal(&local_state.seen(partition), proposal)
            && !deferred
                .iter()
                .chain([&self.topology.local_origin()])
                .any(|origin| proposal.contains(*origin))
    }

    pub(super) fn on_origin_retirement_proposal(
        &self,
        to: ReplicaId,
        voting_round: u64,
        proposal: &RetiredOriginsByPartition,
        context: &mut EventContext<'_>,
    ) {
        let me = self.topology.local_origin().replica;
        let local_state = context.local_state;
        let deferred = local_state.origins_with_deferred_writes();
        let should_reject = |(partition, proposal): &(&Partition, &RetiredOrigins)| {
            (self.topology.is_replica_of(me, **partition) || local_state.is_kept(**partition))
                && !self.can_retire_origins(**partition, proposal, &deferred, local_state)
        };
        let rejected_partitions =
            proposal.iter().filter(should_reject).map(|(partition, _)| *partition).collect();
        context
            .send_message(to, PeerControlMessage::OriginRetirementVote { voting_round, rejected_partitions });
    }

    pub(super) fn on_origin_retirement_vote(
        &mut self,
        from: ReplicaId,
        round: u64,
        rejected: &[Partition],
        context: &mut EventContext<'_>,
    ) {
        if round == self.origin_retirement_round.round_number
            && self.origin_retirement_round.pending_voters.remove(&from)
        {
            rejected
                .iter()
                .for_each(|partition| drop(self.origin_retirement_round.origins_to_retire.remove(partition)));
            self.finish_retirement_round_if_all_voted(context);
        }
    }

    fn finish_retirement_round_if_all_voted(&mut self, context: &mut EventContext<'_>) {
        if !self.origin_retirement_round.pending_voters.is_empty()
            || self.origin_retirement_round.origins_to_retire.is_empty()
        {
            return;
        }
        let floors = std::mem::take(&mut self.origin_retirement_round.origins_to_retire);
        for (id, peer) in self.peers.iter().filter(|(_, peer)| peer.link.is_some()) {
            let shared = peer.shared_partitions.iter().filter_map(|it| Some((*it, floors.get(it)?.clone())));
            let shared: RetiredOriginsByPartition = shared.collect();
            if !shared.is_empty() {
                context.send_message(*id, PeerControlMessage::OriginsRetired(shared));
            }
        }
        self.apply_origin_retirement(floors, context);
    }

    /// Handles a peer's announcement that it has removed old node incarnations from its version vectors. This
    /// node removes them too if it has all of their log entries. Otherwise, it requests a copy of the
    /// partition.
    pub(super) fn on_origins_retired(
        &mut self,
        from: ReplicaId,
        mut announced: RetiredOriginsByPartition,
        context: &mut EventContext<'_>,
    ) {
        let me = self.topology.local_origin().replica;
        let local_state = context.local_state;
        let deferred = local_state.origins_with_deferred_writes();
        let mut lagging_partitions = Vec::new();
        announced.retain(|partition, announced| {
            if !self.topology.is_replica_of(me, *partition) {
                return false;
            }
            let accepts = self.can_retire_origins(*partition, announced, &deferred, local_state);
            if !accepts
                && local_state.retired_origins(*partition).total_log_entries() < announced.total_log_entries()
            {
                lagging_partitions.push(*partition);
            }
            accepts
        });
        self.apply_origin_retirement(announced, context);
        self.queue_transfers(from, lagging_partitions, context);
    }

    fn apply_origin_retirement(
        &mut self,
        retired_by_partition: RetiredOriginsByPartition,
        context: &mut EventContext<'_>,
    ) {
        let is_retired = |(partition, origin): &(Partition, Origin)| {
            retired_by_partition
                .get(partition)
                .is_some_and(|retired_by_partition| retired_by_partition.contains(*origin))
        };
        self.peers.values_mut().for_each(|peer| peer.stall_trackers.retain(|key, _| !is_retired(key)));
        if !retired_by_partition.is_empty() {
            context.effects.push(Effect::RetireOrigins(retired_by_partition));
        }
    }

    /// Tells peer `to` which past node incarnations this node has pruned from its version vectors, so that
    /// the peer can prune them too. Skips the partitions in which `peer_vectors` shows that the peer has
    /// already done so.
    pub(super) fn send_missed_origin_retirements(
        &self,
        to: ReplicaId,
        peer_vectors: &PartitionVectors,
        context: &mut EventContext<'_>,
    ) {
        let shared =
            peer_vectors.iter().filter(|(partition, _)| self.topology.is_replica_of(to, **partition));
        let newer_floors = shared.filter_map(|(partition, vector)| {
            let retired = context.local_state.retired_origins(*partition);
            (retired.total_log_entries() > vector.get(&Origin::RETIRED)).then_some((*partition, retired))
        });
        let newer_floors: RetiredOriginsByPartition = newer_floors.collect();
        if !newer_floors.is_empty() {
            context.send_message(to, PeerControlMessage::OriginsRetired(newer_floors));
        }
    }
}
