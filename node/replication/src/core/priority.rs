//! Lets urgent entries, such as revocations, overtake a backlog of other writes.
//!
//! An urgent entry that would wait behind a backlog is sent twice: once ahead of the backlog, and once in log
//! order. The receiver applies the first copy and ignores the second. The ordered copy keeps acknowledgments,
//! catch-up ranges and version vectors as they would be without priority, so the early copy can safely be
//! dropped.

use std::collections::VecDeque;
use std::sync::Arc;

use sojourn_model::session::ReplicaId;
use sojourn_storage::engine::LogEntry;

use super::link::{OutboundEntry, entry_size_bytes};
use super::{EventContext, ReplicationCore};

/// The minimum number of log entries that a reconnecting peer must lack before urgent entries, such as
/// revocations, are sent first. A smaller backlog is sent quickly enough in log order.
const BACKLOG_THRESHOLD_FOR_PRIORITIZING: u64 = 256;

/// This node's most recent urgent log entries (revocations, and writes that wait for confirmation), which are
/// sent first to a peer that reconnects. They are kept in memory because the log has no index of urgent
/// entries.
#[derive(Default)]
pub(super) struct RecentHighPriorityLogEntries {
    entries: VecDeque<Arc<LogEntry>>,
    size_bytes: usize,
}

impl RecentHighPriorityLogEntries {
    pub(super) fn push_and_evict_oldest(&mut self, entry: &Arc<LogEntry>, bytes_max: usize) {
        self.size_bytes += entry_size_bytes(entry);
        self.entries.push_back(entry.clone());
        while self.size_bytes > bytes_max
            && let Some(oldest) = self.entries.pop_front()
        {
            self.size_bytes -= entry_size_bytes(&oldest);
        }
    }
}

impl ReplicationCore {
    /// Returns how many bytes of each link's send buffer are reserved for urgent entries, such as
    /// revocations.
    pub(super) fn bytes_reserved_for_urgent_entries(&self) -> usize {
        self.config.buffer_bytes_max / 8
    }

    /// Queues the recent urgent entries, such as revocations, that peer `to` has missed, so that they arrive
    /// before the rest of its backlog.
    pub(super) fn queue_missed_high_priority_entries(&mut self, to: ReplicaId, context: &EventContext<'_>) {
        let partition_count = self.topology.partition_count();
        let Some(link) = self.peers.get_mut(&to).and_then(|peer| peer.link.as_mut()) else { return };
        let bytes_max = self.config.buffer_bytes_max.saturating_sub(link.buffered_bytes());
        let backlog: u64 =
            link.catch_up_ranges.values().map(|range| range.last_seq.saturating_sub(range.after_seq)).sum();
        if backlog < BACKLOG_THRESHOLD_FOR_PRIORITIZING {
            return;
        }
        for entry in &self.recent_high_priority_entries.entries {
            let range = link.catch_up_ranges.get(&(entry.key.partition(partition_count), entry.origin));
            if let Some(range) =
                range.filter(|range| (range.after_seq + 1..=range.last_seq).contains(&entry.seq))
            {
                let outbound = OutboundEntry {
                    entry: entry.clone(),
                    peer_should_relay_to_its_region: range.peer_should_relay_to_its_region,
                    queued_at: context.now,
                };
                link.urgent_queue.push_if_fits(outbound, bytes_max);
            }
        }
    }
}
