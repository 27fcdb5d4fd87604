//! The entries that a link has received, and that wait to be applied in parts.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::VecDeque;

use sojourn_storage::engine::LogEntry;

use crate::batch::DecodedBatch;

/// Small entries, such as touches, cost far more time than their size suggests.
pub(super) const PART_ENTRIES_MAX: usize = 256;

#[derive(Default)]
pub(super) struct UnappliedEntries {
    /// Each batch has at least one entry left, and states whether to relay them.
    batches: VecDeque<(std::vec::IntoIter<LogEntry>, bool)>,
    fragment_bytes: usize,
}

impl UnappliedEntries {
    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    pub(super) fn fragment_bytes(&self) -> usize {
        self.fragment_bytes
    }

    pub(super) fn push(&mut self, batch: DecodedBatch) {
        self.fragment_bytes += fragment_bytes(&batch.entries);
        if !batch.entries.is_empty() {
            self.batches.push_back((batch.entries.into_iter(), batch.relay));
        }
    }

    /// Removes the oldest entries, up to the one that reaches `part_bytes` or [`PART_ENTRIES_MAX`], or ends its batch.
    pub(super) fn pop_part(&mut self, part_bytes: usize) -> Option<DecodedBatch> {
        let (remaining, relay) = self.batches.front_mut()?;
        let mut part = DecodedBatch {
            relay: *relay,
            entries: Vec::with_capacity(remaining.len().min(PART_ENTRIES_MAX)),
        };
        let mut bytes = 0;
        while bytes < part_bytes
            && part.entries.len() < PART_ENTRIES_MAX
            && let Some(entry) = remaining.next()
        {
            bytes += entry.fragment.len();
            part.entries.push(entry);
        }
        self.fragment_bytes -= bytes;
        if remaining.len() == 0 {
            self.batches.pop_front();
        }
        Some(part)
    }
}

pub(super) fn fragment_bytes(entries: &[LogEntry]) -> usize {
    entries.iter().map(|entry| entry.fragment.len()).sum()
}

/// The entries that a link has handled since other tasks last ran.
#[derive(Default)]
pub(super) struct Turn {
    bytes: usize,
    entry_count: usize,
}

impl Turn {
    /// Counts `entries`. If they complete a part, returns `true` and begins the next turn.
    pub(super) fn ends_with(&mut self, entries: &[LogEntry], part_bytes: usize) -> bool {
        self.bytes += fragment_bytes(entries);
        self.entry_count += entries.len();
        let is_over = self.bytes >= part_bytes || self.entry_count >= PART_ENTRIES_MAX;
        if is_over {
            *self = Self::default();
        }
        is_over
    }
}
