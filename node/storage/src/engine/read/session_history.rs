//! Reads one session's recent entries from the replication log.

use sojourn_model::session::{Key, Partition};

use crate::engine::Engine;
use crate::engine::log::{LogEntry, LogEntryView};
use crate::engine::shared::EngineShared;

/// The maximum amount of the log to search for one session's entries, in bytes. The search starts at the
/// newest block.
const LOG_SEARCH_BYTES_MAX: usize = 16 << 20;

impl Engine {
    /// Returns a session's entries from the most recent log blocks, in no particular order.
    pub async fn recent_log_entries_for_key(&self, key: Key) -> Vec<LogEntry> {
        let shared = &self.shared;
        let mut matches = Vec::new();
        for number in shared.newest_log_blocks_for_partition(key.partition(shared.config.partition_count)) {
            let Some(block) = shared.load_log_block(number).await else { continue };
            let session_entries = block.entries().filter(|entry| entry.record_key == key);
            matches.extend(session_entries.map(LogEntryView::to_entry));
        }
        matches
    }
}

impl EngineShared {
    /// Returns the numbers of the newest log blocks that contain entries of `partition`. Returns only as many
    /// blocks as fit in about `LOG_SEARCH_BYTES_MAX` bytes.
    fn newest_log_blocks_for_partition(&self, partition: Partition) -> Vec<u64> {
        let blocks_max = LOG_SEARCH_BYTES_MAX / self.config.block_bytes_max;
        let Some(cell) = self.partition_cell(partition) else { return Vec::new() };
        cell.state.lock().log_entry_locations.block_numbers_newest_first().take(blocks_max.max(1)).collect()
    }
}
