//! Tracks the size of the live data, which shows how much space a compaction would reclaim.

use super::layout::SledWritePlan;

/// A running total of the size of all current keys and values, in bytes.
///
/// After startup, an incremental scan counts the entries in key order. A write to a key that the scan has
/// passed adjusts the total. A write to any other key is counted when the scan gets there.
#[derive(Default)]
pub(super) struct LiveByteCounter {
    counted_bytes: u64,
    /// The progress of the startup scan that adds up the sizes of all stored keys and values.
    scan_cursor: ScanCursor,
}

/// The position of an incremental scan over all keys.
#[derive(Default)]
pub(super) enum ScanCursor {
    #[default]
    NotStarted,
    /// The scan has processed all keys up to and including this one.
    ScannedThrough(Vec<u8>),
    Finished,
}

impl ScanCursor {
    /// Returns whether the scan has already processed `key`.
    pub(super) fn has_scanned_key(&self, key: &[u8]) -> bool {
        match self {
            Self::NotStarted => false,
            Self::ScannedThrough(last) => key <= last.as_slice(),
            Self::Finished => true,
        }
    }

    /// Returns the key at which the scan resumes, or `None` if the scan is complete.
    pub(super) fn resume_key(&self) -> Option<Vec<u8>> {
        match self {
            Self::NotStarted => Some(Vec::new()),
            Self::ScannedThrough(last) => Some([last.as_slice(), &[0]].concat()),
            Self::Finished => None,
        }
    }
}

impl LiveByteCounter {
    /// Returns the total size of the current keys and values in bytes, or `None` if the scan that counts them
    /// after startup has not finished.
    pub(super) fn total_bytes(&self) -> Option<u64> {
        matches!(self.scan_cursor, ScanCursor::Finished).then_some(self.counted_bytes)
    }

    /// Returns the key at which to continue counting the existing entries, or `None` if all have been
    /// counted.
    pub(super) fn resume_key(&self) -> Option<Vec<u8>> {
        self.scan_cursor.resume_key()
    }

    /// Adds the size of the entries that one step of the startup scan has read, and records that the scan has
    /// advanced to `reached`.
    pub(super) fn add_scanned_bytes(&mut self, bytes: u64, reached: ScanCursor) {
        self.counted_bytes += bytes;
        self.scan_cursor = reached;
    }

    /// Adjusts the total size of the stored data after a batch was applied. Ignores keys that the startup
    /// scan of existing entries has not reached yet, because that scan will count them.
    pub(super) fn update_total_for_batch(&mut self, plan: &SledWritePlan) {
        for (key, change) in &plan.changes_by_sled_key {
            if self.scan_cursor.has_scanned_key(key) {
                self.counted_bytes = (self.counted_bytes + change.entry_bytes_after_change(key))
                    .saturating_sub(change.entry_bytes_before_change);
            }
        }
    }
}
