//! Gossip: compares version vectors with peers, to deliver the entries that pushing missed.
//!
//! In each round, a node sends a few random peers one hash of their shared version vectors and one of their
//! digests. If the vector hashes differ, the two nodes exchange the vectors. Each node then sends the entries
//! that the other lacks, from any origin. Two rules avoid duplicates:
//!
//! - On a new link, only the node that is chosen for an origin and partition sends immediately, so a
//!   returning node or region receives one copy.
//! - Otherwise, a node sends only after the peer has made no progress for `gossip_stall_ms`. If the peer is
//!   advancing, the entries are already in flight.

use std::time::Duration;

use sojourn_base::env::Rng;
use sojourn_model::session::{Origin, Partition, ReplicaId};

use super::topology::pick_by_rendezvous_hash;
use super::{
    EventContext, LocalStorageView, PeerControlMessage, PeerStallTracker, ReplicationCore,
    SharedPartitionHashes,
};
use crate::vectors::{self, PartitionVectors};

impl ReplicationCore {
    /// Starts a gossip round with a few random peers. Also continues handing over the partitions that have
    /// moved to other nodes.
    pub(super) fn start_gossip_round(&mut self, context: &mut EventContext<'_>) {
        let interval_ms = self.config.gossip_interval_ms;
        // Add up to 25% of jitter in either direction, so that the nodes' rounds do not synchronize.
        let next_ms = interval_ms - interval_ms / 4 + context.rng.random_range(0..=interval_ms / 2);
        self.next_gossip_at = context.now + Duration::from_millis(next_ms);
        let mut candidates: Vec<ReplicaId> = self
            .peers
            .iter()
            .filter(|(_, peer)| peer.link.is_some() && !peer.shared_partitions.is_empty())
            .map(|(id, _)| *id)
            .collect();
        for _ in 0..self.config.gossip_fanout.min(candidates.len()) {
            let chosen = candidates.swap_remove(context.rng.random_range(0..candidates.len()));
            let vectors = vectors::hash(&self.shared_partition_version_vectors(chosen, context.local_state));
            let digests = self.hash_of_shared_partition_digests(chosen, context.local_state);
            let differed = self.has_digest_mismatch(chosen);
            context.send_message(
                chosen,
                PeerControlMessage::Hashes(SharedPartitionHashes { vectors, digests, differed }),
            );
        }
        self.advance_handover(context);
    }

    /// Sends this node's version vectors to `peer`, to find the log entries that either node lacks. When the
    /// peer's vectors next arrive, this node may send the missing entries immediately, without the usual
    /// `gossip_stall_ms` delay.
    pub(super) fn start_version_vector_exchange(
        &mut self,
        peer: ReplicaId,
        reply_wanted: bool,
        context: &mut EventContext<'_>,
    ) {
        let vectors = self.shared_partition_version_vectors(peer, context.local_state);
        let Some(link) = self.peers.get_mut(&peer).and_then(|peer| peer.link.as_mut()) else { return };
        link.has_compared_version_vectors = false;
        context.send_message(peer, PeerControlMessage::Vectors { vectors, reply_wanted });
    }

    /// Sends this node's version vectors to every connected peer, and asks each peer to reply with its own.
    pub(super) fn exchange_version_vectors_with_peers(&mut self, context: &mut EventContext<'_>) {
        let peers: Vec<ReplicaId> = self.peers.keys().copied().collect();
        for peer in peers {
            self.start_version_vector_exchange(peer, true, context);
        }
    }

    pub(super) fn shared_partition_version_vectors(
        &self,
        peer: ReplicaId,
        local_state: &dyn LocalStorageView,
    ) -> PartitionVectors {
        let shared = self.peers.get(&peer).map_or(&[][..], |peer| &peer.shared_partitions);
        shared.iter().map(|partition| (*partition, local_state.vector(*partition))).collect()
    }

    /// Handles a gossip message with hashes of a peer's version vectors and records. If the peer's version
    /// vectors differ from the local ones, replies with the local vectors. Otherwise, checks that the record
    /// hashes match too.
    pub(super) fn on_gossip_hashes(
        &mut self,
        from: ReplicaId,
        peer_hashes: SharedPartitionHashes,
        context: &mut EventContext<'_>,
    ) {
        let vectors = self.shared_partition_version_vectors(from, context.local_state);
        let Some(peer) = self.peers.get_mut(&from) else { return };
        if vectors::hash(&vectors) == peer_hashes.vectors || sojourn_model::injected_bug!(GossipTrustsAnyHash)
        {
            // Equal hashes mean equal vectors, so the local vectors also describe what the peer has.
            peer.applied_version_vectors.clone_from(&vectors);
            peer.writes_known_to_be_received = vectors;
            peer.stall_trackers.clear();
            self.compare_digests(from, peer_hashes, context);
        } else {
            context.send_message(from, PeerControlMessage::Vectors { vectors, reply_wanted: true });
            self.send_digest_samples(from, context);
        }
    }

    /// Handles a peer's version vectors: records what the peer has, and schedules the entries that it lacks.
    pub(super) fn on_version_vectors(
        &mut self,
        from: ReplicaId,
        peer_vectors: PartitionVectors,
        reply_wanted: bool,
        context: &mut EventContext<'_>,
    ) {
        if reply_wanted {
            let mut vectors = self.shared_partition_version_vectors(from, context.local_state);
            vectors.extend(self.version_vectors_for_reply(from, &peer_vectors, context.local_state));
            context.send_message(from, PeerControlMessage::Vectors { vectors, reply_wanted: false });
        }
        let Some(peer) = self.peers.get_mut(&from) else { return };
        let Some(link) = &mut peer.link else { return };
        let is_new_exchange = !std::mem::replace(&mut link.has_compared_version_vectors, true);
        let is_first = !std::mem::replace(&mut link.has_received_version_vectors, true);
        if is_first {
            self.add_initial_catch_up_target(from, &peer_vectors, context);
        }
        self.send_missed_origin_retirements(from, &peer_vectors, context);
        let me = self.topology.local_origin();
        for (partition, vector) in peer_vectors {
            if !self.topology.is_replica_of(from, partition) {
                continue;
            }
            let local_vector = context.local_state.vector(partition);
            // A peer that has retired more origins omits them from its vector although it has their entries.
            // Send only this node's own writes until the peer has announced its retired origins.
            let omits_origins = vector.get(&Origin::RETIRED) > local_vector.get(&Origin::RETIRED)
                && self.topology.is_replica_of(me.replica, partition);
            for (origin, until) in
                local_vector.dots.into_iter().filter(|(origin, _)| !omits_origins || *origin == me)
            {
                let seq = vector.get(&origin);
                // Retired entries cannot be read from any log, so scheduling them triggers a transfer. Wait
                // for a stall first, because announcing the retired origins usually makes the transfer
                // unnecessary.
                let is_new_exchange = is_new_exchange && origin != Origin::RETIRED;
                if self.should_start_catch_up(
                    from,
                    (partition, origin),
                    seq,
                    until,
                    is_new_exchange,
                    context.now,
                ) {
                    self.schedule_catch_up(from, (partition, origin), seq, until, context.now);
                }
            }
            if let Some(peer) = self.peers.get_mut(&from) {
                peer.applied_version_vectors.insert(partition, vector.clone());
                peer.writes_known_to_be_received.insert(partition, vector);
            }
        }
        if is_first {
            self.queue_missed_high_priority_entries(from, context);
        }
        self.send_queued_entries(from, context);
    }

    /// Returns whether this node should now send the peer `to` its missing log entries. Also tracks how long
    /// the peer has made no progress.
    ///
    /// `key` identifies the entries' partition and the node that wrote them. Their sequence numbers range
    /// from `peer_last_received_seq + 1` to `until`.
    fn should_start_catch_up(
        &mut self,
        to: ReplicaId,
        key: (Partition, Origin),
        peer_last_received_seq: u64,
        until: u64,
        is_new_exchange: bool,
        now: Duration,
    ) -> bool {
        let send_immediately = is_new_exchange && self.is_designated_catch_up_sender(to, key);
        let Some(peer) = self.peers.get_mut(&to) else { return false };
        if peer_last_received_seq >= until {
            peer.stall_trackers.remove(&key);
            return false;
        }
        let stall = peer
            .stall_trackers
            .entry(key)
            .or_insert(PeerStallTracker { peer_last_received_seq, stalled_since: now });
        if stall.peer_last_received_seq != peer_last_received_seq {
            *stall = PeerStallTracker { peer_last_received_seq, stalled_since: now };
        }
        let stalled =
            now.saturating_sub(stall.stalled_since) >= Duration::from_millis(self.config.gossip_stall_ms);
        if stalled {
            // Restart the timer, so that a stalled peer triggers at most one resend per interval.
            stall.stalled_since = now;
        }
        send_immediately || stalled
    }

    /// Returns whether this node is the preferred sender of the log entries that peer `to` is missing from
    /// the writing node `origin`. The preferred sender sends them immediately. Other nodes wait until the
    /// peer stops making progress.
    fn is_designated_catch_up_sender(&self, to: ReplicaId, (partition, origin): (Partition, Origin)) -> bool {
        let local_region = self.topology.region();
        let peer_region = self.topology.region_of(to);
        let Some(peer_region) = peer_region.filter(|peer_region| *peer_region != local_region) else {
            return self.is_chosen_sender_for_origin(to, partition, origin);
        };
        let regions = self.topology.replicas_for_writes(partition);
        // One copy per region is enough: send only to the relay, and only if no other replica there is
        // already catching up.
        let is_relay = regions.and_then(|regions| regions.get(peer_region)).is_some_and(|replicas| {
            self.choose_relay(partition, origin.replica, replicas) == Some(to)
                && !replicas
                    .iter()
                    .any(|other| *other != to && self.is_peer_catching_up(*other, (partition, origin)))
        });
        is_relay && self.should_send_entries_across_regions(partition, origin)
    }

    /// Returns whether this node should send the entries written by `origin` to `to`, a node in the same
    /// region. The writer sends them if it can. Otherwise, another replica in the region is chosen by hash.
    fn is_chosen_sender_for_origin(&self, to: ReplicaId, partition: Partition, origin: Origin) -> bool {
        let me = self.topology.local_origin().replica;
        if origin.replica == me || !self.topology.serves_reads(me, partition) {
            return true;
        }
        let can_send = |replica: &ReplicaId| {
            *replica != to && self.is_connected(*replica) && self.topology.serves_reads(*replica, partition)
        };
        let others = || self.topology.other_replicas_in_region(partition).filter(can_send);
        others().all(|other| other != origin.replica)
            && pick_by_rendezvous_hash(partition, origin.replica, others().chain([me])) == Some(me)
    }

    fn is_peer_catching_up(&self, peer: ReplicaId, key: (Partition, Origin)) -> bool {
        let link = self.peers.get(&peer).and_then(|peer| peer.link.as_ref());
        link.is_some_and(|link| link.catch_up_ranges.contains_key(&key))
    }

    /// Returns whether this node should send the entries written by `origin` to other regions. Normally, the
    /// writer sends them. While the writer is unreachable, one replica in its region takes over.
    fn should_send_entries_across_regions(&self, partition: Partition, origin: Origin) -> bool {
        let me = self.topology.local_origin().replica;
        if origin.replica == me {
            return true;
        }
        if self.topology.region_of(origin.replica) != Some(self.topology.region())
            || self.is_connected(origin.replica)
        {
            return false;
        }
        let connected =
            self.topology.other_replicas_in_region(partition).filter(|replica| self.is_connected(*replica));
        pick_by_rendezvous_hash(partition, origin.replica, connected.chain([me])) == Some(me)
    }
}
