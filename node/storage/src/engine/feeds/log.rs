//! Lets readers tail the replication log, which contains the entries of all origins in arrival order.
//!
//! A reader uses a log position for the newest blocks, which are in memory, and a version vector for older
//! entries. The engine keeps no per-reader state. A reader whose position is no longer in memory continues
//! from its version vector.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use sojourn_model::session::{Origin, Partition, RetiredOrigins, VersionVector};

use super::Feeds;
use crate::engine::log::{LogEntry, LogPosition};
use crate::engine::shared::EngineShared;

/// The next log entries of a partition that a reader has not seen, and the sequence numbers that the reader
/// must skip because their entries are unavailable.
#[derive(Debug, Default)]
pub struct UnreadEntries {
    /// The entries in arrival order. Entries from the same origin (node incarnation) have ascending sequence
    /// numbers.
    pub entries: Vec<LogEntry>,
    /// The gaps in the log that the reader can skip, because the writes were invalid or no replica had them.
    /// Each item names the node incarnation that made the writes, and the last sequence number to skip.
    pub vacant: Vec<(Origin, u64)>,
    /// The writes that this node has applied but has no log entries for. The reader must skip them. Each item
    /// is the ID of the writing node and the last sequence number to skip.
    pub lost: Vec<(Origin, u64)>,
    /// The node incarnations (past processes) that were pruned from the partition's version vector. `None` if
    /// the reader already knows about all of them, or has not finished reading their log entries.
    pub retired_origins: Option<RetiredOrigins>,
}

impl UnreadEntries {
    /// Returns whether the reader is up to date, with nothing to read or skip.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
            && self.vacant.is_empty()
            && self.lost.is_empty()
            && self.retired_origins.is_none()
    }
}

impl Feeds {
    /// Returns the position after the newest log entry.
    #[must_use]
    pub fn log_end(&self) -> LogPosition {
        self.shared.log.end_position()
    }

    /// Returns up to `items_max` log entries of any partition that follow `position`, and the position after
    /// them. Returns `None` if `position` is no longer in memory; use [`Self::log_entries_after_version_vector`] in that
    /// case.
    #[must_use]
    pub fn entries_after_position(
        &self,
        position: LogPosition,
        items_max: usize,
    ) -> Option<(Vec<Arc<LogEntry>>, LogPosition)> {
        self.shared.log.entries_after(position, items_max)
    }

    /// Waits until the log has an entry after `position`, or until a version vector changes without a log
    /// entry. `known_change_count` is the caller's last reading of
    /// [`Self::unlogged_version_vector_change_count`].
    pub async fn wait_for_log_change(&self, position: LogPosition, known_change_count: u64) {
        loop {
            let appended = self.shared.log.wait_for_append();
            tokio::pin!(appended);
            // Register before checking, so that an entry appended in between is not missed.
            appended.as_mut().enable();
            if self.shared.log.end_position() != position
                || self.unlogged_version_vector_change_count() != known_change_count
            {
                return;
            }
            appended.await;
        }
    }

    /// Returns how many times since startup a partition's version vector has changed without a new log entry.
    /// That happens, for example, when records are copied from a peer or an invalid entry is rejected.
    #[must_use]
    pub fn unlogged_version_vector_change_count(&self) -> u64 {
        self.shared.unlogged_version_vector_change_count.load(Ordering::Acquire)
    }

    /// Returns a partition's next log entries that the version vector `after` does not cover. Reads at most
    /// one log block.
    ///
    /// The entries of each origin (node incarnation) are returned in sequence order, even if they arrived out
    /// of order. Origins in `retired` are skipped, because the reader needs no more entries from them.
    pub async fn log_entries_after_version_vector(
        &self,
        partition: Partition,
        after: &VersionVector,
        retired: &RetiredOrigins,
    ) -> UnreadEntries {
        let mut page = self.read_unread_entries([(partition, after, retired)], 0).await;
        UnreadEntries { entries: page.entries, ..page.skips.remove(&partition).unwrap_or_default() }
    }
}

impl EngineShared {
    /// Reports that a partition's version vector has changed although no log entry was appended. Increments
    /// the counter of such changes, and wakes the log's readers.
    pub(in crate::engine) fn notify_unlogged_vector_change(&self) {
        self.unlogged_version_vector_change_count.fetch_add(1, Ordering::AcqRel);
        self.log.wake_log_readers();
    }
}
