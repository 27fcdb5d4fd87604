//! Has the CPU load what several calls need, before the first one is made. A call follows a chain of pointers, each to
//! memory that is rarely in the CPU's cache. One link of all chains is followed at a time, so that the waits overlap.

use prefetch_index::prefetch_index;
use smallvec::SmallVec;
use sojourn_model::session::Key;

use crate::engine::Engine;

/// How many calls are best prepared together. Their partitions are locked meanwhile, so more would hinder other threads.
pub const PREFETCH_CALLS: usize = 8;

const CACHE_LINE_BYTES: usize = 64;
/// The CPU finds the rest of a longer record by itself.
const RECORD_BYTES_MAX: usize = 1 << 10;

impl Engine {
    /// The first link: the lock of a key's partition. A hint, as [`Self::prefetch`] is.
    pub fn prefetch_partition(&self, key: &Key) {
        prefetch_index(&self.shared.cells, key.partition(self.shared.config.partition_count).0.into());
    }

    /// The other links, for keys and whether they will be written. A hint, which waits for no lock and changes no answer.
    pub fn prefetch(&self, calls: impl Iterator<Item = (Key, bool)>) {
        let (shared, origin) = (&self.shared, self.origin());
        let lock = |(key, is_written): (Key, bool)| {
            let cell = shared.cell(key.partition(shared.config.partition_count))?;
            Some((cell.state.try_lock()?, key, is_written))
        };
        // All locks first, so that no atomic operation stands between the loads that are to overlap.
        let mut locked: SmallVec<[_; PREFETCH_CALLS]> = calls.filter_map(lock).collect();
        for (partition, key, _) in &locked {
            partition.prefetch_slot(key);
        }
        for (partition, ..) in locked.iter().filter(|(.., is_written)| *is_written) {
            partition.prefetch_write(&origin);
        }
        for (partition, key, _) in &mut locked {
            let Some(record) = partition.cached(key) else { continue };
            let lines = (0..record.len().min(RECORD_BYTES_MAX)).step_by(CACHE_LINE_BYTES);
            lines.for_each(|at| prefetch_index(record, at));
        }
    }
}
