//! Has the CPU load what a later call needs while it works on an earlier one. Without that, a third of a read from memory
//! is the wait for a few cache lines.

use prefetch_index::prefetch_index;

use crate::engine::Engine;
use crate::session::Key;

const CACHE_LINE_BYTES: usize = 64;
/// The CPU finds the rest of a longer record by itself.
const RECORD_BYTES_MAX: usize = 1 << 10;

/// What is loaded. The slot tells where the record is, so it comes a call earlier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Prefetch {
    Slot,
    Record,
    /// And what a write of it changes in the partition.
    RecordToWrite,
}

impl Engine {
    /// A hint, which waits for no lock and changes no answer.
    pub(crate) fn prefetch(&self, key: &Key, what: Prefetch) {
        let cell = self.shared.cell(key.partition(self.shared.config.partition_count));
        let Some(mut partition) = cell.and_then(|cell| cell.state.try_lock()) else { return };
        if what == Prefetch::Slot {
            return partition.prefetch_slot(key);
        }
        if what == Prefetch::RecordToWrite {
            partition.index.prefetch(&self.origin());
        }
        let Some(record) = partition.cached(key) else { return };
        (0..record.len().min(RECORD_BYTES_MAX))
            .step_by(CACHE_LINE_BYTES)
            .for_each(|at| prefetch_index(record, at));
    }
}
