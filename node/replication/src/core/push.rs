//! Push replication: sends new entries to peers immediately, with one copy per remote region.

use std::collections::BTreeSet;
use std::sync::Arc;

use sojourn_model::session::{Partition, ReplicaId};
use sojourn_storage::engine::LogEntry;

use super::link::{DeliveryPath, Link, OutboundEntry};
use super::topology::pick_by_rendezvous_hash;
use super::{Effect, EventContext, LocalLinkCloseReason, PeerControlMessage, ReplicationCore};

impl ReplicationCore {
    /// Sends this node's new writes to the other replicas in its region, and to one replica in each remote
    /// region. That replica forwards them within its own region.
    pub(super) fn push_local_writes(&mut self, entries: Vec<Arc<LogEntry>>, context: &mut EventContext<'_>) {
        let mut peers_to_flush = BTreeSet::new();
        for entry in entries {
            let partition = entry.key.partition(self.topology.partition_count());
            if entry.has_replication_priority() {
                self.recent_high_priority_entries
                    .push_and_evict_oldest(&entry, self.bytes_reserved_for_urgent_entries());
            }
            for (to, relay) in self.push_destinations(partition, entry.origin.replica) {
                self.enqueue_entry(to, partition, &entry, relay, context);
                peers_to_flush.insert(to);
            }
        }
        self.send_queued_entries_to_peers(peers_to_flush, context);
    }

    /// Returns the peers to which a new entry of the partition is sent. Each peer is paired with a flag that
    /// is `true` if it must forward the entry within its region.
    fn push_destinations(&self, partition: Partition, origin: ReplicaId) -> Vec<(ReplicaId, bool)> {
        let Some(regions) = self.topology.replicas_for_writes(partition) else { return Vec::new() };
        let mut destinations: Vec<(ReplicaId, bool)> =
            self.topology.other_replicas_in_region(partition).map(|neighbor| (neighbor, false)).collect();
        for (region, replicas) in regions {
            if region != self.topology.region()
                && let Some(relay) = self.choose_relay(partition, origin, replicas)
            {
                destinations.push((relay, replicas.len() > 1));
            }
        }
        destinations
    }

    /// Chooses the relay for another region: the replica that receives the log entries of node `origin` and
    /// forwards them to the rest of that region. Picks a connected member of `replicas`, and prefers one that
    /// is not lagging.
    pub(super) fn choose_relay(
        &self,
        partition: Partition,
        origin: ReplicaId,
        replicas: &[ReplicaId],
    ) -> Option<ReplicaId> {
        let link = |replica: &ReplicaId| self.peers.get(replica).and_then(|peer| peer.link.as_ref());
        let keeps_up =
            |replica: &ReplicaId| link(replica).is_some_and(|link| link.buffer_overflowed_at.is_none());
        pick_by_rendezvous_hash(partition, origin, replicas.iter().copied().filter(keeps_up)).or_else(|| {
            pick_by_rendezvous_hash(
                partition,
                origin,
                replicas.iter().copied().filter(|replica| link(replica).is_some()),
            )
        })
    }

    fn enqueue_entry(
        &mut self,
        to: ReplicaId,
        partition: Partition,
        entry: &Arc<LogEntry>,
        peer_should_relay_to_its_region: bool,
        context: &EventContext<'_>,
    ) {
        // Keep a neighbor's entries in order: its acknowledgments count only without gaps, and Redis writes
        // wait for them.
        let in_order = self.topology.is_peer_in_same_region(to) && !self.is_copying(to, partition);
        let urgent_bytes_max = self.bytes_reserved_for_urgent_entries();
        let config = &self.config;
        let Some(peer) = self.peers.get_mut(&to) else { return };
        if peer.is_entry_delivered(partition, entry.origin, entry.seq) {
            return;
        }
        let Some(link) = &mut peer.link else { return };
        let outbound =
            OutboundEntry { entry: entry.clone(), peer_should_relay_to_its_region, queued_at: context.now };
        let bulk_bytes_max = config.buffer_bytes_max - urgent_bytes_max;
        let is_delayed = link.enqueue(partition, outbound, in_order, bulk_bytes_max)
            == DeliveryPath::CatchUpFromLog
            || link.in_flight_bytes + link.send_queue.size_bytes() > config.in_flight_bytes_max;
        // An urgent entry that would be delayed gets a second copy, which is sent ahead of the backlog.
        if is_delayed && entry.has_replication_priority() {
            let bytes_free = config.buffer_bytes_max.saturating_sub(link.buffered_bytes());
            let outbound = OutboundEntry {
                entry: entry.clone(),
                peer_should_relay_to_its_region,
                queued_at: context.now,
            };
            link.urgent_queue.push_if_fits(outbound, link.urgent_queue.size_bytes() + bytes_free);
        }
    }

    fn send_queued_entries_to_peers(&mut self, peers: BTreeSet<ReplicaId>, context: &mut EventContext<'_>) {
        for peer in peers {
            self.send_queued_entries(peer, context);
        }
    }

    /// Sends as many queued log entries to the peer `to` as the flow-control window allows. If the peer has
    /// fallen behind, also starts reading the next entries that it needs from the local log.
    pub(super) fn send_queued_entries(&mut self, to: ReplicaId, context: &mut EventContext<'_>) {
        let config = &self.config;
        let Some(link) = self.peers.get_mut(&to).and_then(|peer| peer.link.as_mut()) else { return };
        while let Some((entries, relay)) = link.take_batch(config) {
            context.effects.push(Effect::SendEntries { to, entries, relay });
        }
        self.request_log_page(to, context);
    }

    /// Sends the acknowledgment for a received batch, which had `entry_count` entries. The acknowledgment
    /// means only that the entries arrived, not that the engine applied them.
    pub(super) fn acknowledge_batch(
        &mut self,
        from: ReplicaId,
        link_id: u64,
        entry_count: u64,
        context: &mut EventContext<'_>,
    ) {
        let Some(link) = self.current_link(from, link_id) else { return };
        link.last_message_at = context.now;
        link.received_entry_count += entry_count;
        let entry_count = link.received_entry_count;
        context.send_message(from, PeerControlMessage::BatchAck { entries: entry_count });
    }

    /// Forwards entries that arrived from another region to the other replicas in this region.
    pub(super) fn relay_entries_within_region(
        &mut self,
        from: ReplicaId,
        entries: Vec<Arc<LogEntry>>,
        context: &mut EventContext<'_>,
    ) {
        let mut peers_to_flush = BTreeSet::new();
        for entry in entries {
            let partition = entry.key.partition(self.topology.partition_count());
            let neighbors: Vec<ReplicaId> = self.topology.other_replicas_in_region(partition).collect();
            for to in neighbors.into_iter().filter(|to| *to != from && *to != entry.origin.replica) {
                self.enqueue_entry(to, partition, &entry, false, context);
                peers_to_flush.insert(to);
            }
        }
        self.send_queued_entries_to_peers(peers_to_flush, context);
    }

    /// Handles a peer's cumulative acknowledgment: marks the entries as delivered, and sends more into the
    /// freed window.
    pub(super) fn on_batch_ack(&mut self, from: ReplicaId, entries: u64, context: &mut EventContext<'_>) {
        let partition_count = self.topology.partition_count();
        let Some(peer) = self.peers.get_mut(&from) else { return };
        let Some(link) = &mut peer.link else { return };
        let Some(acked) = link.apply_ack(entries, context.now) else {
            context.effects.push(Effect::Close { peer: from, reason: LocalLinkCloseReason::Protocol });
            return;
        };
        for outbound in acked {
            let entry = outbound.entry;
            let vector =
                peer.writes_known_to_be_received.entry(entry.key.partition(partition_count)).or_default();
            // A version vector has no gaps, so an entry that was delivered out of order, such as an urgent
            // copy, cannot advance it.
            if vector.get(&entry.origin) + 1 == entry.seq {
                vector.dots.insert(entry.origin, entry.seq);
            }
        }
        self.send_queued_entries(from, context);
    }

    /// Resends the unacknowledged log entries that `old_relay` was supposed to forward within its region
    /// before it disconnected. Another replica in that region forwards them instead. `old_relay` catches up
    /// when it reconnects.
    pub(super) fn reroute_relayed_entries(
        &mut self,
        old_relay: ReplicaId,
        link: Link,
        context: &mut EventContext<'_>,
    ) {
        let mut peers_to_flush = BTreeSet::new();
        for outbound in
            link.into_unacked_entries().filter(|outbound| outbound.peer_should_relay_to_its_region)
        {
            let entry = outbound.entry;
            let partition = entry.key.partition(self.topology.partition_count());
            let region = self.topology.region_of(old_relay);
            let replicas =
                region.and_then(|region| self.topology.replicas_for_writes(partition)?.get(region));
            let new_relay =
                replicas.and_then(|replicas| self.choose_relay(partition, entry.origin.replica, replicas));
            if let Some(to) = new_relay {
                self.enqueue_entry(to, partition, &entry, true, context);
                peers_to_flush.insert(to);
            }
        }
        self.send_queued_entries_to_peers(peers_to_flush, context);
    }
}
