//! How much of its disk a store has used.

/// The space for startup, a new log file and one step of a compaction.
const WORKING_BYTES: u64 = 32 << 20;

/// The files of other programs count toward neither value, so a shared volume only looks smaller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// Includes the working space.
    pub used_bytes: u64,
    /// The most that the store could use.
    pub capacity_bytes: u64,
}

impl DiskSpace {
    /// `reusable_bytes` are inside the database's file, and are of no use without working space.
    pub(super) fn new(directory_bytes: u64, reusable_bytes: u64, free_bytes: u64) -> Self {
        let reusable_bytes = if free_bytes < WORKING_BYTES / 2 { 0 } else { reusable_bytes };
        Self {
            used_bytes: directory_bytes.saturating_sub(reusable_bytes) + WORKING_BYTES,
            capacity_bytes: directory_bytes.saturating_add(free_bytes),
        }
    }

    pub(crate) fn used_percent(self) -> u32 {
        percent(self.used_bytes, self.capacity_bytes)
    }
}

pub(crate) fn percent(part: u64, whole: u64) -> u32 {
    part.saturating_mul(100).checked_div(whole).map_or(100, |percent| percent.min(100) as u32)
}
