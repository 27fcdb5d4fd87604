//! Holds back remote entries whose timestamps are too far ahead of this node's clock, until they are due.

use std::collections::{BTreeMap, BTreeSet};

use sojourn_model::session::Origin;

use crate::engine::Engine;
use crate::engine::log::LogEntry;

/// Entries that are further ahead than this do not stay queued. It must be well below `REDATING_LEAD_MS`.
const DISTANT_MS: u64 = 60_000;

/// A size-limited queue of replicated writes whose timestamps are too far in the future, ordered by the time
/// at which they can be applied. A write that does not fit is dropped, and gossip delivers it again.
#[derive(Debug, Default)]
pub(in crate::engine) struct DeferredWriteQueue {
    entries_by_apply_time_ms: BTreeMap<u64, Vec<LogEntry>>,
    queued_bytes: usize,
}

impl Engine {
    /// Returns the origins (node incarnations) whose writes this node is holding back because their
    /// timestamps are too far in the future.
    #[must_use]
    pub fn origins_with_deferred_writes(&self) -> BTreeSet<Origin> {
        self.shared
            .deferred_writes
            .lock()
            .entries_by_apply_time_ms
            .values()
            .flatten()
            .map(|entry| entry.origin)
            .collect()
    }
}

impl DeferredWriteQueue {
    /// Queues an entry to be applied at `due_ms`, unless it is already queued. Returns `false` if the entry
    /// would make the queue larger than `bytes_max`.
    pub(super) fn add(&mut self, due_ms: u64, entry: LogEntry, bytes_max: usize) -> bool {
        let queued = self.entries_by_apply_time_ms.entry(due_ms).or_default();
        if queued.contains(&entry) {
            return true;
        }
        if self.queued_bytes + entry.memory_bytes() > bytes_max {
            return false;
        }
        self.queued_bytes += entry.memory_bytes();
        queued.push(entry);
        true
    }

    /// Removes and returns the entries that can be applied at the wall clock time `now_ms`.
    pub(in crate::engine) fn pop_entries_ready_to_apply(&mut self, now_ms: u64) -> Vec<LogEntry> {
        let later = self.entries_by_apply_time_ms.split_off(&now_ms.saturating_add(1));
        let due = std::mem::replace(&mut self.entries_by_apply_time_ms, later);
        let entries: Vec<_> = due.into_values().flatten().collect();
        self.queued_bytes -= entries.iter().map(LogEntry::memory_bytes).sum::<usize>();
        entries
    }

    /// Drops the entries that their writer may redate, so that the originals are never applied. Gossip delivers them
    /// again for as long as they exist.
    pub(in crate::engine) fn drop_distant_entries(&mut self, now_ms: u64) {
        let distant = self.entries_by_apply_time_ms.split_off(&now_ms.saturating_add(DISTANT_MS));
        self.queued_bytes -= distant.values().flatten().map(LogEntry::memory_bytes).sum::<usize>();
    }

    pub(in crate::engine) fn is_empty(&self) -> bool {
        self.entries_by_apply_time_ms.is_empty()
    }

    pub(in crate::engine) fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }
}
