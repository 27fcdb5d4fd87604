//! Holds back remote entries whose timestamps are too far ahead of this node's clock, until they are due.

use std::collections::{BTreeMap, BTreeSet};

use sojourn_model::session::Origin;

use crate::engine::Engine;
use crate::engine::log::LogEntry;

/// A size-limited queue of replicated writes whose timestamps are too far in the future, ordered by the time
/// at which they can be applied. A write that does not fit is dropped, and gossip delivers it again.
#[derive(Debug, Default)]
pub(in crate::engine) struct DeferredWrites {
    by_due_ms: BTreeMap<u64, Vec<LogEntry>>,
    bytes: usize,
}

impl Engine {
    /// Returns the origins (node incarnations) whose writes this node is holding back because their
    /// timestamps are too far in the future.
    #[must_use]
    pub fn deferred_origins(&self) -> BTreeSet<Origin> {
        self.shared.deferred_writes.lock().by_due_ms.values().flatten().map(|entry| entry.origin).collect()
    }
}

impl DeferredWrites {
    /// Queues an entry to be applied at `due_ms`, unless it is already queued. Returns `false` if the entry
    /// would make the queue larger than `bytes_max`.
    pub(super) fn add(&mut self, due_ms: u64, entry: LogEntry, bytes_max: usize) -> bool {
        let queued = self.by_due_ms.entry(due_ms).or_default();
        if queued.contains(&entry) {
            return true;
        }
        if self.bytes + entry.bytes() > bytes_max {
            return false;
        }
        self.bytes += entry.bytes();
        queued.push(entry);
        true
    }

    /// Removes and returns the entries that can be applied at the wall clock time `now_ms`.
    pub(in crate::engine) fn take_due(&mut self, now_ms: u64) -> Vec<LogEntry> {
        let later = self.by_due_ms.split_off(&now_ms.saturating_add(1));
        let due = std::mem::replace(&mut self.by_due_ms, later);
        let entries: Vec<_> = due.into_values().flatten().collect();
        self.bytes -= entries.iter().map(LogEntry::bytes).sum::<usize>();
        entries
    }

    pub(in crate::engine) fn is_empty(&self) -> bool {
        self.by_due_ms.is_empty()
    }

    pub(in crate::engine) fn bytes(&self) -> usize {
        self.bytes
    }
}
