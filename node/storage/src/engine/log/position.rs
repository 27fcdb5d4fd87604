//! Positions in the log, and reading the in-memory part of the log from a position.

use std::sync::Arc;

use tokio::sync::futures::Notified;

use super::{LogEntry, LogEntryView, ReplicationLog};

/// A position between two log entries. It is valid only until the node restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogPosition {
    block_number: u64,
    /// The byte offset within the block's encoded entries.
    offset_bytes: usize,
}

impl ReplicationLog {
    /// Returns the position after the newest entry.
    pub(in crate::engine) fn end_position(&self) -> LogPosition {
        let blocks = self.state.lock();
        LogPosition {
            block_number: blocks.open_block.number,
            offset_bytes: blocks.open_block.encoded_entries().len(),
        }
    }

    /// Returns a future that completes when the next entry is appended.
    pub(in crate::engine) fn wait_for_append(&self) -> Notified<'_> {
        self.append_notify.notified()
    }

    /// Wakes the tasks that are waiting for a new entry.
    pub(in crate::engine) fn wake_log_readers(&self) {
        self.append_notify.notify_waiters();
    }

    /// Returns up to `items_max` entries after `position`, and the position that follows them. Returns `None`
    /// if `position` is no longer in memory.
    pub(in crate::engine) fn entries_after(
        &self,
        position: LogPosition,
        items_max: usize,
    ) -> Option<(Vec<Arc<LogEntry>>, LogPosition)> {
        let blocks = self.state.lock();
        let mut entries = Vec::new();
        let mut position = position;
        loop {
            let is_open = position.block_number == blocks.open_block.number;
            let encoded = match blocks.recent_blocks.get(&position.block_number) {
                _ if is_open => blocks.open_block.encoded_entries(),
                Some(block) => block.encoded_entries(),
                None => return None,
            };
            let mut rest = encoded.get(position.offset_bytes..)?;
            let views = std::iter::from_fn(|| LogEntryView::decode_next(&mut rest))
                .filter(|entry| !entry.is_local_record())
                .take(items_max - entries.len());
            entries.extend(views.map(|entry| Arc::new(entry.to_entry())));
            position.offset_bytes = encoded.len() - rest.len();
            if is_open || entries.len() == items_max {
                return Some((entries, position));
            }
            position = LogPosition { block_number: position.block_number + 1, offset_bytes: 0 };
        }
    }
}
