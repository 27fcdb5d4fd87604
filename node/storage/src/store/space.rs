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
    /// Free space inside the database's file. It does not count as used, but the log cannot grow into it.
    pub reusable_bytes: u64,
}

impl DiskSpace {
    /// A temporary copy of the database and `reusable_bytes` count as used only when the working space is gone.
    pub(crate) fn new(directory_bytes: u64, copy_bytes: u64, reusable_bytes: u64, free_bytes: u64) -> Self {
        let has_working_space = free_bytes >= WORKING_BYTES / 2;
        let unused_bytes = if has_working_space { copy_bytes + reusable_bytes } else { 0 };
        Self {
            used_bytes: directory_bytes.saturating_sub(unused_bytes) + WORKING_BYTES,
            capacity_bytes: directory_bytes.saturating_add(free_bytes),
            reusable_bytes: if has_working_space { reusable_bytes } else { 0 },
        }
    }

    /// Returns the space that the log cannot grow into.
    pub(crate) fn allocated_bytes(self) -> u64 {
        self.used_bytes + self.reusable_bytes
    }

    /// Returns by how much the log can grow until only the working space is left.
    pub(crate) fn remaining_bytes(self) -> u64 {
        self.capacity_bytes.saturating_sub(self.allocated_bytes())
    }

    pub(crate) fn used_percent(self) -> u32 {
        percent(self.used_bytes, self.capacity_bytes)
    }
}

pub(crate) fn percent(part: u64, whole: u64) -> u32 {
    part.saturating_mul(100).checked_div(whole).map_or(100, |percent| percent.min(100) as u32)
}
