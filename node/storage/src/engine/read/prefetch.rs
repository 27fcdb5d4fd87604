//! Prefetches the memory that a batch of requests needs into the CPU cache.
//!
//! Each request follows a chain of pointers, and most of them miss the CPU cache. This module advances all
//! chains one pointer at a time, so that the cache misses overlap.

use prefetch_index::prefetch_index;
use smallvec::SmallVec;
use sojourn_model::session::Key;

use crate::engine::Engine;

/// The number of requests whose records are loaded into the CPU cache together. Their partitions stay locked
/// meanwhile, so a larger batch would delay other threads.
pub const PREFETCH_BATCH_SIZE: usize = 8;

const CACHE_LINE_BYTES: usize = 64;
/// The number of bytes to prefetch from the start of a record. The hardware prefetcher loads the rest of a
/// longer record.
const PREFETCH_BYTES_PER_RECORD_MAX: usize = 1 << 10;

impl Engine {
    /// Loads the lock of the key's partition into the CPU cache. Call this before [`Self::prefetch_records`],
    /// which takes that lock. This is only a performance hint.
    pub fn warm_cpu_cache_for_partition_lock(&self, key: &Key) {
        prefetch_index(
            &self.shared.partition_states,
            key.partition(self.shared.config.partition_count).0.into(),
        );
    }

    /// Loads the records for a batch of requests into the CPU cache. Each item is a key and whether the
    /// request will write it. This is only a performance hint: it never waits for a lock, and does not affect
    /// any result.
    pub fn prefetch_records(&self, requests: impl Iterator<Item = (Key, bool)>) {
        let shared = &self.shared;
        let origin = self.origin();
        let lock = |(key, is_write): (Key, bool)| {
            let cell = shared.partition_cell(key.partition(shared.config.partition_count))?;
            Some((cell.state.try_lock()?, key, is_write))
        };
        // Take all locks first, so that no atomic operation separates the loads that should overlap.
        let mut locked: SmallVec<[_; PREFETCH_BATCH_SIZE]> = requests.filter_map(lock).collect();
        for (partition, key, _) in &locked {
            partition.prefetch_slot(key);
        }
        for (partition, ..) in locked.iter().filter(|(.., is_write)| *is_write) {
            partition.prefetch_for_write(&origin);
        }
        for (partition, key, _) in &mut locked {
            let Some(record) = partition.cached_record(key) else { continue };
            let lines = (0..record.len().min(PREFETCH_BYTES_PER_RECORD_MAX)).step_by(CACHE_LINE_BYTES);
            lines.for_each(|offset| prefetch_index(record, offset));
        }
    }
}
