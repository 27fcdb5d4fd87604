//! Reads one session's recent entries from the replication log.

use sojourn_model::session::{Key, Partition};

use crate::engine::Engine;
use crate::engine::log::{EntryView, LogEntry};
use crate::engine::shared::Shared;

/// The maximum number of log bytes to search, starting from the newest block.
const JOURNAL_BYTES_MAX: usize = 16 << 20;

impl Engine {
    /// Returns a session's entries from the most recent log blocks, in no particular order.
    pub async fn journal(&self, key: Key) -> Vec<LogEntry> {
        let shared = &self.shared;
        let mut found = Vec::new();
        for number in shared.newest_blocks(key.partition(shared.config.partition_count)) {
            let Some(block) = shared.block(number).await else { continue };
            let of_session = block.entries().filter(|entry| entry.key == key);
            found.extend(of_session.map(EntryView::to_entry));
        }
        found
    }
}

impl Shared {
    /// Returns the numbers of the newest log blocks that contain entries of `partition`, up to the search
    /// limit.
    fn newest_blocks(&self, partition: Partition) -> Vec<u64> {
        let blocks_max = JOURNAL_BYTES_MAX / self.config.block_bytes_max;
        let Some(cell) = self.cell(partition) else { return Vec::new() };
        cell.state.lock().index.newest_blocks().take(blocks_max.max(1)).collect()
    }
}
