//! Keeps the memory of cached records within `cache_bytes_max`.
//!
//! Only records that the store holds as they are can be evicted. Changed ones wait for their
//! checkpoint.

use std::sync::atomic::Ordering;

use crate::engine::partition::{EVICTION_STEPS_MAX, PartitionState, SLOT_BYTES};
use crate::engine::shared::{Cell, Shared};

/// Partitions that one call evicts a record from.
const PARTITIONS_MAX: usize = 4;

impl Shared {
    /// Evicts a few records if the cache is too large: one from this partition, then from others.
    /// Each call that adds a record does a share of the work; if that is not enough, a checkpoint
    /// does the rest.
    pub(in crate::engine) fn evict_from(&self, cell: &Cell) {
        let mut cell = cell;
        for _ in 0..PARTITIONS_MAX {
            if self.cache_bytes.load(Ordering::Relaxed) <= self.config.cache_bytes_max() {
                return;
            }
            self.with(cell, PartitionState::evict);
            cell = self.next_to_evict_from().unwrap_or(cell);
        }
        // A little too much is left to the next calls. The database rewrites a page for one record as for many, so
        // checkpoints that follow each other cost several times as much.
        let bytes_max = self.config.cache_bytes_max();
        if self.cache_bytes.load(Ordering::Relaxed).saturating_sub(bytes_max) > bytes_max / 32 {
            self.checkpoint_wanted.notify_one();
        }
    }

    /// Evicts records until the cache is small enough, or nothing is left that can be evicted.
    pub(in crate::engine) fn evict(&self) {
        // The clock hand may need two passes over all records to find those that were not used.
        let records = self.cache_bytes.load(Ordering::Relaxed) / SLOT_BYTES;
        let fruitless_max = 2 * (records / EVICTION_STEPS_MAX + 2 * self.cells.len());
        let mut fruitless = 0;
        while self.cache_bytes.load(Ordering::Relaxed) > self.config.cache_bytes_max()
            && fruitless < fruitless_max
        {
            let Some(cell) = self.next_to_evict_from() else { return };
            let freed = self.with(cell, PartitionState::evict);
            fruitless = if freed == 0 { fruitless + 1 } else { 0 };
        }
    }

    fn next_to_evict_from(&self) -> Option<&Cell> {
        let next = self.eviction_hand.fetch_add(1, Ordering::Relaxed) % self.cells.len().max(1);
        self.cells.get(next)
    }
}
