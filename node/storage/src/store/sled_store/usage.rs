//! Tracks the size of the live data, which shows how much space a compaction would reclaim.

use super::layout::WritePlan;

/// A running count of the bytes in all live keys and values.
///
/// After startup, an incremental scan counts the entries in key order. A write behind the scan's cursor
/// adjusts the count, and a write ahead of it is counted when the scan gets there.
#[derive(Default)]
pub(super) struct LiveByteCounter {
    bytes: u64,
    /// The position up to which the initial scan has counted the entries.
    cursor: ScanCursor,
}

/// The position of an incremental scan over all keys.
#[derive(Default)]
pub(super) enum ScanCursor {
    #[default]
    Start,
    /// The scan has processed all keys up to and including this one.
    Through(Vec<u8>),
    End,
}

impl ScanCursor {
    /// Returns whether the scan has already processed `key`.
    pub(super) fn has_passed(&self, key: &[u8]) -> bool {
        match self {
            Self::Start => false,
            Self::Through(last) => key <= last.as_slice(),
            Self::End => true,
        }
    }

    /// Returns the key at which the scan resumes, or `None` if the scan is complete.
    pub(super) fn resume_key(&self) -> Option<Vec<u8>> {
        match self {
            Self::Start => Some(Vec::new()),
            Self::Through(last) => Some([last.as_slice(), &[0]].concat()),
            Self::End => None,
        }
    }
}

impl LiveByteCounter {
    /// Returns the size of the live data in bytes, or `None` if the initial scan has not finished.
    pub(super) fn total(&self) -> Option<u64> {
        matches!(self.cursor, ScanCursor::End).then_some(self.bytes)
    }

    /// Returns the key at which the initial scan resumes, or `None` if the scan is complete.
    pub(super) fn resume_key(&self) -> Option<Vec<u8>> {
        self.cursor.resume_key()
    }

    /// Adds the bytes that one scan step has counted, and advances the cursor to `reached`.
    pub(super) fn add_scanned_bytes(&mut self, bytes: u64, reached: ScanCursor) {
        self.bytes += bytes;
        self.cursor = reached;
    }

    /// Updates the count for an applied batch. Keys that the scan has not reached yet are ignored.
    pub(super) fn apply_plan(&mut self, plan: &WritePlan) {
        for (key, change) in &plan.changes {
            if self.cursor.has_passed(key) {
                self.bytes = (self.bytes + change.bytes_after(key)).saturating_sub(change.bytes_before);
            }
        }
    }
}
