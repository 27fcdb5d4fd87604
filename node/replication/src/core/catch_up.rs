//! Catch-up: sends a peer the entries that it missed, by reading the log one bounded page at a time.

use std::sync::Arc;
use std::time::Duration;

use sojourn_model::session::{Origin, Partition, ReplicaId};
use sojourn_storage::engine::{LogEntry, LogPage, LogRange};

use super::link::{Outbound, Range, cost_bytes};
use super::{Context, Core, Effect, Message};

impl Core {
    /// Requests the next log page for `peer` if the flow-control window has room. At most one read per peer
    /// is in flight.
    pub(super) fn read_log(&mut self, peer: ReplicaId, context: &mut Context<'_>) {
        let config = &self.config;
        let Some(link) = self.peers.get_mut(&peer).and_then(|peer| peer.link.as_mut()) else { return };
        if link.catch_up.is_empty() {
            link.lagging_since = None;
            return;
        }
        let room = config.in_flight_bytes_max.saturating_sub(link.in_flight_bytes);
        // Wait for acknowledgments until a full page fits, because small pages would need too many log reads.
        let bytes_max = config.batch_bytes_max.min(config.in_flight_bytes_max / 2);
        let is_full = link.buffered_bytes() + bytes_max > config.buffer_bytes_max;
        if link.reading_bytes.is_some() || room < bytes_max || is_full {
            return;
        }
        // Reserve buffer space now, so that the page still fits when the read completes.
        link.reading_bytes = Some(bytes_max);
        let range = |(&(partition, origin), range): (&(Partition, Origin), &Range)| LogRange {
            partition,
            origin,
            after: range.after,
            until: range.until,
        };
        let ranges = link.catch_up.iter().map(range).collect();
        context.effects.push(Effect::ReadLog { peer, link: link.id, ranges, bytes_max });
    }

    /// Sends a page that was read from the log to the peer, and advances the peer's catch-up ranges.
    pub(super) fn log_read(&mut self, to: ReplicaId, id: u64, page: LogPage, context: &mut Context<'_>) {
        if self.link(to, id).and_then(|link| link.reading_bytes.take()).is_none() {
            return;
        }
        self.feed(to, page.entries, context);
        let Some(link) = self.link(to, id) else { return };
        for (key, reached) in page.reached {
            let Some(range) = link.catch_up.get_mut(&key) else { continue };
            range.after = range.after.max(reached);
            if range.after >= range.until {
                link.catch_up.remove(&key);
            }
        }
        // A partial page means that the peer has nearly caught up, so pushing resumes. Waiting for all ranges
        // to close would not work: under constant writes, some range is always open.
        if !page.is_full {
            link.lagging_since = None;
        }
        if !page.truncated.is_empty() {
            link.catch_up.retain(|(partition, _), _| !page.truncated.contains(partition));
            if !sojourn_model::injected_bug!(TruncationIsNotTold) {
                context.send(to, Message::LogTruncated(page.truncated));
            }
        }
        self.flush(to, context);
    }

    fn feed(&mut self, to: ReplicaId, entries: Vec<LogEntry>, context: &mut Context<'_>) {
        let count = self.topology.partition_count();
        let Some(peer) = self.peers.get_mut(&to) else { return };
        let mut outbound = Vec::with_capacity(entries.len());
        for entry in entries {
            let partition = entry.key.partition(count);
            let range = peer.link.as_ref().and_then(|link| link.catch_up.get(&(partition, entry.origin)));
            if let Some(&Range { relay, since, .. }) = range
                && !peer.covers(partition, entry.origin, entry.seq)
            {
                outbound.push(Outbound { entry: Arc::new(entry), relay, since });
            }
        }
        let Some(link) = &mut peer.link else { return };
        // A batch has one relay flag. The sort is stable, so each range stays in order.
        outbound.sort_by_key(|outbound| outbound.relay);
        for alike in outbound.chunk_by(|one, next| one.relay == next.relay) {
            alike.iter().for_each(|outbound| link.sent(outbound.clone()));
            let relay = alike.iter().any(|outbound| outbound.relay);
            for entries in batches(alike, self.config.batch_bytes_max, self.config.batch_entries_max) {
                context.effects.push(Effect::SendEntries { to, entries, relay });
            }
        }
    }

    /// Schedules the entries `after + 1..=until` of one partition and origin to be sent to `peer` from the
    /// log.
    pub(super) fn feed_range(
        &mut self,
        peer: ReplicaId,
        key: (Partition, Origin),
        after: u64,
        until: u64,
        since: Duration,
    ) {
        let relay = self.relays_for_region(peer, key.0);
        let Some(link) = self.peers.get_mut(&peer).and_then(|peer| peer.link.as_mut()) else { return };
        // An existing range keeps its start, so that entries in flight are not sent twice. A later gossip
        // round finds any earlier entries that are still missing.
        let range = link.catch_up.entry(key).or_insert(Range { after, until, relay, since });
        range.until = range.until.max(until);
    }

    /// Returns whether `peer` must relay the partition's entries: it is in another region, and that region
    /// has further replicas.
    fn relays_for_region(&self, peer: ReplicaId, partition: Partition) -> bool {
        let Some(region) = self.topology.region_of(peer) else { return false };
        let replicas = self.topology.replicas(partition).and_then(|regions| regions.get(region));
        region != self.topology.region() && replicas.is_some_and(|replicas| replicas.len() > 1)
    }
}

fn batches(outbound: &[Outbound], bytes_max: usize, entries_max: usize) -> Vec<Vec<Arc<LogEntry>>> {
    let mut batches = Vec::new();
    let mut batch = Vec::new();
    let mut bytes = 0;
    for Outbound { entry, .. } in outbound {
        let cost = cost_bytes(entry);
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
