//! Prefetches the memory that a batch of requests needs into the CPU cache.
//!
//! Each request follows a chain of pointers, and most of them miss the CPU cache. This module advances all
//! chains one pointer at a time, so that the cache misses overlap.

use prefetch_index::prefetch_index;
use smallvec::SmallVec;
use sojourn_model::session::{Key, Origin};

use crate::engine::Engine;
use crate::engine::shared::EngineShared;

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
        let origin = self.origin();
        self.shared.prefetch_records(requests.map(|(key, is_write)| (key, is_write.then_some(origin))));
    }
}

impl EngineShared {
    /// Prefetches like [`Engine::prefetch_records`]. Each item is a key, and the origin that will write it.
    pub(in crate::engine) fn prefetch_records(&self, requests: impl Iterator<Item = (Key, Option<Origin>)>) {
        let lock = |(key, writer): (Key, Option<Origin>)| {
            let cell = self.partition_cell(key.partition(self.config.partition_count))?;
            Some((cell.state.try_lock()?, key, writer))
        };
        // Take all locks first, so that no atomic operation separates the loads that should overlap.
        let mut locked: SmallVec<[_; PREFETCH_BATCH_SIZE]> = requests.filter_map(lock).collect();
        for (partition, key, _) in &locked {
            partition.prefetch_slot(key);
        }
        for (partition, _, writer) in &locked {
            writer.iter().for_each(|origin| partition.prefetch_for_write(origin));
        }
        for (partition, key, _) in &mut locked {
            let Some(record) = partition.cached_record(key) else { continue };
            let lines = (0..record.len().min(PREFETCH_BYTES_PER_RECORD_MAX)).step_by(CACHE_LINE_BYTES);
            lines.for_each(|offset| prefetch_index(record, offset));
        }
    }
}
