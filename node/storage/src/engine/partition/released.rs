//! Tracks a partition that this node has released, until its data is deleted from the disk. This module is
//! pure: it uses no clock, randomness or I/O.

use std::collections::BTreeSet;

use sojourn_model::session::Origin;

use super::eviction_history::EvictionHistory;
use super::idempotency::IdempotencyCache;
use super::metadata::PartitionMetadata;
use super::{PartitionKeyRange, PartitionState};

/// The log blocks that still contain entries of a partition that has moved to other nodes.
#[derive(Debug)]
pub(in crate::engine) struct ReleasedPartitionCleanup {
    /// The number of the first log block that was started after the partition moved away. All of the
    /// partition's obsolete entries are in earlier blocks.
    pub(in crate::engine) first_log_block_after_move: u64,
    /// The numbers of the log blocks that contain the partition's obsolete entries.
    pub(in crate::engine) blocks_to_rewrite: BTreeSet<u64>,
}

impl PartitionState {
    /// Drops all in-memory state of a partition that has moved to other nodes, including its version vector.
    ///
    /// The vector must be dropped together with the records. Otherwise, if the partition came back, peers
    /// would not resend the records, and would conclude that the missing sessions had been deleted.
    ///
    /// `origin` is this node's current writer ID. Its last sequence number is kept, so that no write ID is
    /// reused.
    pub(in crate::engine) fn reset_after_partition_moved(
        &mut self,
        origin: Origin,
        first_log_block_after_move: u64,
        window: IdempotencyCache,
    ) {
        let last_seq = if sojourn_model::injected_bug!(ReleaseForgetsNumbers) {
            0
        } else {
            self.last_assigned_seq(&origin)
        };
        let blocks_to_rewrite = self.log_entry_locations.block_numbers_newest_first().collect();
        // Advance the eviction count, so that store reads that started before the release are treated as
        // stale.
        let evictions = self.eviction_count() + 1;
        let filter = self.logout_and_policy_change_filter.take();
        *self = Self::new(self.cache_slots.key_range(), PartitionMetadata::default(), window);
        self.logout_and_policy_change_filter = filter.inspect(|filter| filter.mark_all_records_changed());
        (self.last_seq_before_partition_moved, self.eviction_history) =
            (last_seq, EvictionHistory::with_eviction_count(evictions));
        self.pending_disk_cleanup =
            Some(ReleasedPartitionCleanup { first_log_block_after_move, blocks_to_rewrite });
    }

    /// Creates the empty state for a partition that has moved to other nodes. This is used at startup if the
    /// partition's old data is not yet deleted from this disk.
    pub(in crate::engine) fn new_for_moved_away_partition(
        range: PartitionKeyRange,
        window: IdempotencyCache,
        first_log_block_after_move: u64,
    ) -> Self {
        let leftovers =
            ReleasedPartitionCleanup { first_log_block_after_move, blocks_to_rewrite: BTreeSet::new() };
        Self {
            pending_disk_cleanup: Some(leftovers),
            ..Self::new(range, PartitionMetadata::default(), window)
        }
    }

    /// Returns the data that must still be deleted from disk because the partition moved to other nodes, or
    /// `None` if no cleanup is pending. The partition cannot store new data until the cleanup has finished.
    pub(in crate::engine) fn pending_disk_cleanup(&self) -> Option<&ReleasedPartitionCleanup> {
        self.pending_disk_cleanup.as_ref()
    }

    /// Returns whether the partition's entries in the log block `block` are obsolete, because the partition
    /// moved to other nodes after they were written. If so, queues the block for cleanup.
    pub(in crate::engine) fn queue_log_block_cleanup_if_obsolete(&mut self, block: u64) -> bool {
        let leftovers = self
            .pending_disk_cleanup
            .as_mut()
            .filter(|leftovers| block < leftovers.first_log_block_after_move);
        leftovers.map(|leftovers| leftovers.blocks_to_rewrite.insert(block)).is_some()
    }

    /// Records that the partition's data has been deleted from this disk, after the partition moved to other
    /// nodes. From then on, this node can store the partition again if it moves back.
    pub(in crate::engine) fn mark_disk_cleanup_finished(&mut self) {
        self.pending_disk_cleanup = None;
    }

    /// Returns whether the partition has any records or has received any writes. A partition that is being
    /// deleted, after moving to other nodes, counts as empty.
    pub(in crate::engine) fn has_data(&self) -> bool {
        let is_empty = self.digest.records == 0
            && self.received_dots.highest_received_seqs().dots.is_empty()
            && self.incomplete_record_keys.is_empty();
        self.pending_disk_cleanup.is_none() && !is_empty
    }

    /// Returns the highest sequence number that this node has assigned to a write in this partition since
    /// startup. `local_origin` must identify this node's current incarnation.
    pub(in crate::engine) fn last_assigned_seq(&self, local_origin: &Origin) -> u64 {
        self.last_seq_before_partition_moved
            .max(self.received_dots.gap_free_version_vector().get(local_origin))
    }

    /// Estimates the total size of the partition's records in bytes from the cached ones, ignoring evicted
    /// tombstones. Returns `None` if there are records, but none is cached.
    pub(in crate::engine) fn estimated_total_record_bytes(&self) -> Option<u64> {
        let record_count = self.digest.records.saturating_sub(self.cold_records.tombstone_count());
        if record_count == 0 {
            return Some(0);
        }
        let cached_bytes =
            self.cache_bytes.saturating_sub(self.cache_slots.len() * super::CACHE_SLOT_OVERHEAD_BYTES) as u64;
        cached_bytes.saturating_mul(record_count).checked_div(self.cached_record_count)
    }
}
