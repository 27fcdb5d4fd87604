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

use super::link::{Outbound, cost_bytes};
use super::{Context, Core};

/// The smallest catch-up backlog that urgent entries overtake. A shorter backlog arrives within about one log
/// page anyway.
const BACKLOG_ENTRIES_MIN: u64 = 256;

/// This node's most recent urgent entries, which are sent first to a peer that reconnects. They are kept in
/// memory because the log has no index of urgent entries.
#[derive(Default)]
pub(super) struct RecentUrgent {
    entries: VecDeque<Arc<LogEntry>>,
    bytes: usize,
}

impl RecentUrgent {
    pub(super) fn remember(&mut self, entry: &Arc<LogEntry>, bytes_max: usize) {
        self.bytes += cost_bytes(entry);
        self.entries.push_back(entry.clone());
        while self.bytes > bytes_max
            && let Some(oldest) = self.entries.pop_front()
        {
            self.bytes -= cost_bytes(&oldest);
        }
    }
}

impl Core {
    /// Returns how many bytes of each link's buffer are reserved for urgent entries.
    pub(super) fn urgent_bytes_max(&self) -> usize {
        self.config.buffer_bytes_max / 8
    }

    /// Queues the recent urgent entries that fall within a peer's catch-up ranges, so that they arrive ahead
    /// of the backlog.
    pub(super) fn send_urgent_first(&mut self, to: ReplicaId, context: &Context<'_>) {
        let count = self.topology.partition_count();
        let Some(link) = self.peers.get_mut(&to).and_then(|peer| peer.link.as_mut()) else { return };
        let bytes_max = self.config.buffer_bytes_max.saturating_sub(link.buffered_bytes());
        let backlog: u64 = link.catch_up.values().map(|range| range.until.saturating_sub(range.after)).sum();
        if backlog < BACKLOG_ENTRIES_MIN {
            return;
        }
        for entry in &self.recent_urgent.entries {
            let range = link.catch_up.get(&(entry.key.partition(count), entry.origin));
            if let Some(range) = range.filter(|range| (range.after + 1..=range.until).contains(&entry.seq)) {
                let outbound = Outbound { entry: entry.clone(), relay: range.relay, since: context.now };
                link.urgent.push_within(outbound, bytes_max);
            }
        }
    }
}
