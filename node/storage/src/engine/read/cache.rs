//! Evicts cached records to keep their memory within the cache limit.
//!
//! Only clean records can be evicted. A dirty record stays in memory until a checkpoint has written it.
//!
//! Tombstones are rarely read, so they are evicted right after their checkpoint.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::engine::maintenance::Maintenance;
use crate::engine::partition::{CACHE_EVICTION_CANDIDATES_MAX, CACHE_SLOT_OVERHEAD_BYTES, PartitionState};
use crate::engine::shared::{EngineShared, SharedPartitionState};

/// The maximum number of partitions from which one request tries to evict a record.
const EVICTION_ATTEMPTS_PER_REQUEST_MAX: usize = 4;
const EVICTION_BATCH_BYTES_MAX: usize = 4 << 20;

impl Maintenance {
    /// Returns the memory that cached records use, in bytes.
    #[must_use]
    pub fn cache_bytes(&self) -> usize {
        self.shared.cache_bytes.load(Ordering::Relaxed)
    }

    /// Returns the current memory limit for cached records, in bytes.
    #[must_use]
    pub fn cache_limit_bytes(&self) -> usize {
        self.shared.cache_limit_bytes.load(Ordering::Relaxed)
    }

    /// Makes room for the next records in one batch.
    ///
    /// A request that evicts a record immediately reuses its memory, so a shrunken cache would stay scattered over all of
    /// its former pages. After a batch, the allocator fills its oldest pages first, and the others drain.
    pub fn evict_ahead(&self) {
        self.shared.evict_until_free((self.cache_limit_bytes() / 16).min(EVICTION_BATCH_BYTES_MAX));
    }

    /// Changes the memory limit for cached records, and evicts the records that exceed it. The limit never
    /// exceeds the configured `cache_bytes_max`.
    pub fn set_cache_limit_bytes(&self, bytes: usize) {
        let shared = &self.shared;
        let bytes = bytes.min(shared.config.cache_bytes_max());
        if bytes >= self.cache_limit_bytes() {
            return shared.cache_limit_bytes.store(bytes, Ordering::Relaxed);
        }
        shared.begin_dirty_limit_transition();
        shared.cache_limit_bytes.store(bytes, Ordering::Relaxed);
        shared.evict_until_within_limit();
        if self.cache_bytes() > bytes {
            shared.checkpoint_request_notify.notify_one();
        }
    }
}

impl EngineShared {
    /// Returns the current size limit for the records that are waiting for a checkpoint, in bytes. They cannot
    /// be evicted, so they must fit in a cache whose limit was lowered.
    pub(in crate::engine) fn dirty_limit_bytes(&self) -> usize {
        let configured = self.config.dirty_bytes_max();
        let cache_limit = self.cache_limit_bytes.load(Ordering::Relaxed);
        if cache_limit == self.config.cache_bytes_max() {
            return configured;
        }
        configured.min((cache_limit / 4 * 3).max(self.checkpoint_progress.transitional_limit_bytes()))
    }

    /// Evicts a few records if the cache is over its limit, starting with the given partition. Every request
    /// that caches a record calls this, which spreads the cost of eviction.
    ///
    /// Modified records cannot be evicted until they are on disk. If the cache stays well over its limit,
    /// this therefore requests a checkpoint.
    pub(in crate::engine) fn evict_a_few_records(&self, cell: &SharedPartitionState) {
        let mut cell = cell;
        for _ in 0..EVICTION_ATTEMPTS_PER_REQUEST_MAX {
            if self.cache_bytes.load(Ordering::Relaxed) <= self.cache_limit_bytes.load(Ordering::Relaxed) {
                return;
            }
            self.with_partition_lock(cell, PartitionState::evict_one_record_unless_mostly_dirty);
            cell = self.next_partition_to_evict_from().unwrap_or(cell);
        }
        // Leave a small excess to later requests. Each checkpoint syncs the disk and writes every partition's metadata.
        let bytes_max = self.cache_limit_bytes.load(Ordering::Relaxed);
        if self.cache_bytes.load(Ordering::Relaxed).saturating_sub(bytes_max) > bytes_max / 32 {
            self.checkpoint_request_notify.notify_one();
        }
    }

    pub(in crate::engine) async fn evict_on_blocking_thread(self: &Arc<Self>) {
        if self.cache_bytes.load(Ordering::Relaxed) > self.cache_limit_bytes.load(Ordering::Relaxed) {
            // An error means that the engine has stopped.
            let _ = self.run_blocking(Self::evict_until_within_limit).await;
        }
    }

    pub(in crate::engine) fn evict_until_within_limit(&self) {
        self.evict_until_free(0);
    }

    /// Evicts records until the cache is `free_bytes` below its limit, or until no evictable record is left.
    ///
    /// The partitions take turns, and drop out once they have nothing to evict. After many logins, one partition
    /// has nearly all clean records, and visiting the others for each of them would delay checkpoints for seconds.
    fn evict_until_free(&self, free_bytes: usize) {
        let is_over_limit = || {
            self.cache_bytes.load(Ordering::Relaxed) + free_bytes
                > self.cache_limit_bytes.load(Ordering::Relaxed)
        };
        let mut turns: VecDeque<_> = self.partition_states.iter().map(|cell| (cell, 0)).collect();
        turns.rotate_left(self.next_eviction_partition_index.load(Ordering::Relaxed) % turns.len().max(1));
        while is_over_limit()
            && let Some((cell, failed_attempts)) = turns.pop_front()
        {
            self.next_eviction_partition_index.fetch_add(1, Ordering::Relaxed);
            let (freed_bytes, cached_bytes) = self.with_partition_lock(cell, |state| {
                (state.free_bytes_by_evicting_one_record(), state.cached_and_dirty_bytes().0)
            });
            let failed_attempts = if freed_bytes == 0 { failed_attempts + 1 } else { 0 };
            // The CLOCK algorithm may need two passes over all records to find those that were not used recently.
            let records_max = cached_bytes / CACHE_SLOT_OVERHEAD_BYTES;
            if failed_attempts < 2 * (records_max / CACHE_EVICTION_CANDIDATES_MAX + 2) {
                turns.push_back((cell, failed_attempts));
            }
        }
    }

    fn next_partition_to_evict_from(&self) -> Option<&SharedPartitionState> {
        let next = self.next_eviction_partition_index.fetch_add(1, Ordering::Relaxed)
            % self.partition_states.len().max(1);
        self.partition_states.get(next)
    }
}
