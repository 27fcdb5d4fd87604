//! Catch-up: sends a peer the entries that it missed, by reading the log one bounded page at a time.

use std::sync::Arc;
use std::time::Duration;

use sojourn_model::session::{Origin, Partition, ReplicaId};
use sojourn_storage::engine::{LogEntry, LogPage, LogRange};

use super::link::{CatchUpRange, OutboundEntry, entry_size_bytes};
use super::{Effect, EventContext, PeerControlMessage, ReplicationCore};

impl ReplicationCore {
    /// Requests a log read for the next entries that `peer` is missing, if the link's flow-control window has
    /// enough free space. At most one read per peer is in flight.
    pub(super) fn request_log_page(&mut self, peer: ReplicaId, context: &mut EventContext<'_>) {
        let config = &self.config;
        let is_member = self.in_sync().is_member(peer);
        let Some(link) = self.peers.get_mut(&peer).and_then(|peer| peer.link.as_mut()) else { return };
        if link.catch_up_ranges.is_empty() {
            link.buffer_overflowed_at = None;
            return;
        }
        let window_bytes_free = config.in_flight_bytes_max.saturating_sub(link.in_flight_bytes);
        // Wait for acknowledgments until a full page fits, because small pages would need too many log reads.
        let bytes_max = config.batch_bytes_max.min(config.in_flight_bytes_max / 2);
        let is_full = link.buffered_bytes() + bytes_max > config.buffer_bytes_max;
        let is_busy = link.bytes_reserved_for_log_read.is_some() || link.copy_pacer.has_page_in_flight();
        if is_busy || window_bytes_free < bytes_max || is_full {
            return;
        }
        let range = |(&(partition, origin), range): (&(Partition, Origin), &CatchUpRange)| LogRange {
            partition,
            origin,
            after_seq: range.after_seq,
            last_seq_inclusive: range.last_seq,
        };
        // Redis writes wait for this region's entries in the partitions that a neighbor serves, so all others come last.
        let topology = &self.topology;
        let can_wait = |range: &LogRange| {
            !topology.serves_reads(peer, range.partition)
                || is_member && topology.region_of(range.origin.replica) != Some(topology.region())
        };
        let may_pace = self.topology.is_peer_in_same_region(peer) && link.buffer_overflowed_at.is_none();
        let (copied, awaited): (Vec<_>, Vec<_>) =
            link.catch_up_ranges.iter().map(range).partition(|range| may_pace && can_wait(range));
        let (missing_ranges, bytes_max) = match awaited.is_empty() {
            true => (copied, link.copy_pacer.begin_page(bytes_max)),
            false => (awaited, bytes_max),
        };
        // Reserve buffer space now, so that the page still fits when the read completes.
        link.bytes_reserved_for_log_read = Some(bytes_max);
        context.effects.push(Effect::ReadLog { peer, link: link.id, missing_ranges, bytes_max });
    }

    /// Sends a lagging peer the entries that were read from the log for it, and removes them from the ranges
    /// that it still lacks.
    pub(super) fn on_log_page_read(
        &mut self,
        to: ReplicaId,
        link_id: u64,
        page: LogPage,
        context: &mut EventContext<'_>,
    ) {
        if self.current_link(to, link_id).and_then(|link| link.bytes_reserved_for_log_read.take()).is_none() {
            return;
        }
        let sent_bytes = self.send_log_entries(to, page.entries, context);
        let Some(link) = self.current_link(to, link_id) else { return };
        let entry_count = link.acked_entry_count + link.in_flight_entries.len() as u64;
        link.copy_pacer.record_read(sent_bytes, entry_count, context.now);
        for (key, reached) in page.last_seq_read {
            let Some(range) = link.catch_up_ranges.get_mut(&key) else { continue };
            range.after_seq = range.after_seq.max(reached);
            if range.after_seq >= range.last_seq {
                link.catch_up_ranges.remove(&key);
            }
        }
        // A partial page means that the peer has nearly caught up, so pushing resumes. Waiting for all ranges
        // to close would not work: under constant writes, some range is always open.
        if !page.has_reached_size_limit {
            link.buffer_overflowed_at = None;
        }
        if !page.partitions_with_truncated_log.is_empty() {
            link.catch_up_ranges
                .retain(|(partition, _), _| !page.partitions_with_truncated_log.contains(partition));
            if !sojourn_model::injected_bug!(TruncationIsNotTold) {
                context
                    .send_message(to, PeerControlMessage::LogTruncated(page.partitions_with_truncated_log));
            }
        }
        self.send_queued_entries(to, context);
    }

    /// Returns the size of the entries that the peer still needed.
    fn send_log_entries(
        &mut self,
        to: ReplicaId,
        entries: Vec<LogEntry>,
        context: &mut EventContext<'_>,
    ) -> usize {
        let partition_count = self.topology.partition_count();
        let Some(peer) = self.peers.get_mut(&to) else { return 0 };
        let mut outbound = Vec::with_capacity(entries.len());
        for entry in entries {
            let partition = entry.key.partition(partition_count);
            let range =
                peer.link.as_ref().and_then(|link| link.catch_up_ranges.get(&(partition, entry.origin)));
            if let Some(&CatchUpRange { peer_should_relay_to_its_region, missing_since: queued_at, .. }) =
                range
                && !peer.is_entry_delivered(partition, entry.origin, entry.seq)
            {
                outbound.push(OutboundEntry {
                    entry: Arc::new(entry),
                    peer_should_relay_to_its_region,
                    queued_at,
                });
            }
        }
        let Some(link) = &mut peer.link else { return 0 };
        // A batch has one relay flag. The sort is stable, so each range stays in order.
        outbound.sort_by_key(|outbound| outbound.peer_should_relay_to_its_region);
        for group in outbound
            .chunk_by(|one, next| one.peer_should_relay_to_its_region == next.peer_should_relay_to_its_region)
        {
            group.iter().for_each(|outbound| link.mark_in_flight(outbound.clone()));
            let peer_should_relay_to_its_region =
                group.iter().any(|outbound| outbound.peer_should_relay_to_its_region);
            for entries in
                split_into_batches(group, self.config.batch_bytes_max, self.config.batch_entries_max)
            {
                context.effects.push(Effect::SendEntries {
                    to,
                    entries,
                    relay: peer_should_relay_to_its_region,
                });
            }
        }
        outbound.iter().map(|outbound| outbound.entry.memory_bytes()).sum()
    }

    /// Schedules the entries `after_seq + 1..=until_seq` to be read from the log and sent to `peer`. `key`
    /// selects their partition and origin (writing node).
    pub(super) fn schedule_catch_up(
        &mut self,
        peer: ReplicaId,
        key: (Partition, Origin),
        after_seq: u64,
        last_seq: u64,
        missing_since: Duration,
    ) {
        let peer_should_relay_to_its_region = self.should_peer_relay(peer, key.0);
        let is_copying = self.is_copying(peer, key.0);
        let Some(link) = self.peers.get_mut(&peer).and_then(|peer| peer.link.as_mut()) else { return };
        // An existing range keeps its start, so that entries in flight are not sent twice. A later gossip
        // round finds any earlier entries that are still missing.
        let range = link.catch_up_ranges.entry(key).or_insert(CatchUpRange {
            after_seq,
            last_seq,
            peer_should_relay_to_its_region,
            missing_since,
        });
        if !is_copying {
            range.last_seq = range.last_seq.max(last_seq);
        }
    }

    /// Returns whether `peer` is a neighbor that does not serve the partition yet. New entries then overtake its paced copy.
    /// Behind it, they would form a backlog that stalls Redis writes as soon as the neighbor starts to serve.
    pub(super) fn is_copying(&self, peer: ReplicaId, partition: Partition) -> bool {
        self.topology.is_peer_in_same_region(peer) && !self.topology.serves_reads(peer, partition)
    }

    /// Returns whether `peer` must forward the partition's entries to the other replicas in its region. That
    /// is the case if the peer is in a remote region that has more than one replica.
    fn should_peer_relay(&self, peer: ReplicaId, partition: Partition) -> bool {
        let Some(region) = self.topology.region_of(peer) else { return false };
        let replicas = self.topology.replicas_for_writes(partition).and_then(|regions| regions.get(region));
        region != self.topology.region() && replicas.is_some_and(|replicas| replicas.len() > 1)
    }
}

fn split_into_batches(
    outbound: &[OutboundEntry],
    bytes_max: usize,
    entries_max: usize,
) -> Vec<Vec<Arc<LogEntry>>> {
    let mut batches = Vec::new();
    let mut batch = Vec::new();
    let mut bytes = 0;
    for OutboundEntry { entry, .. } in outbound {
        let cost = entry_size_bytes(entry);
        if !batch.is_empty() && (bytes + cost > bytes_max || batch.len() >= entries_max) {
            batches.push(std::mem::take(&mut batch));
            bytes = 0;
        }
        bytes += cost;
        batch.push(entry.clone());
    }
    if !batch.is_empty() {
        batches.push(batch);
    }
    batches
}
