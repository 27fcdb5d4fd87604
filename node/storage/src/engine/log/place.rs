//! Positions in the log, and reading the in-memory part of the log from a position.

use std::sync::Arc;

use tokio::sync::futures::Notified;

use super::{EntryView, Log, LogEntry};

/// A position between two log entries. It is valid only until the node restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogPlace {
    block: u64,
    /// The byte offset within the block's encoded entries.
    offset_bytes: usize,
}

impl Log {
    /// Returns the position after the newest entry.
    pub(in crate::engine) fn end(&self) -> LogPlace {
        let blocks = self.blocks.lock();
        LogPlace { block: blocks.open.number, offset_bytes: blocks.open.encoded_entries().len() }
    }

    /// Returns a future that completes when the next entry is appended.
    pub(in crate::engine) fn grown(&self) -> Notified<'_> {
        self.grown.notified()
    }

    /// Wakes the tasks that are waiting for a new entry.
    pub(in crate::engine) fn tell_followers(&self) {
        self.grown.notify_waiters();
    }

    /// Returns up to `items_max` entries after `position`, and the position that follows them. Returns `None`
    /// if `position` is no longer in memory.
    pub(in crate::engine) fn after(
        &self,
        place: LogPlace,
        items_max: usize,
    ) -> Option<(Vec<Arc<LogEntry>>, LogPlace)> {
        let blocks = self.blocks.lock();
        let (mut entries, mut place) = (Vec::new(), place);
        loop {
            let is_open = place.block == blocks.open.number;
            let held = match blocks.recent.get(&place.block) {
                _ if is_open => blocks.open.encoded_entries(),
                Some(block) => block.encoded_entries(),
                None => return None,
            };
            let mut rest = held.get(place.offset_bytes..)?;
            let wanted = std::iter::from_fn(|| EntryView::take(&mut rest)).take(items_max - entries.len());
            entries.extend(wanted.map(|entry| Arc::new(entry.to_entry())));
            place.offset_bytes = held.len() - rest.len();
            if is_open || entries.len() == items_max {
                return Some((entries, place));
            }
            place = LogPlace { block: place.block + 1, offset_bytes: 0 };
        }
    }
}
