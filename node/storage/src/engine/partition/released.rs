//! Tracks a partition that this node has released, until its data is deleted from the disk. This module is
//! pure: it uses no clock, randomness or I/O.

use std::collections::BTreeSet;

use sojourn_model::session::Origin;

use super::evicted::Evicted;
use super::idempotency::Window;
use super::metadata::Metadata;
use super::{KeyRange, PartitionState};

/// The log blocks that still contain entries of a released partition.
#[derive(Debug)]
pub(in crate::engine) struct Leftovers {
    /// All of the partition's obsolete entries are in log blocks before this one.
    pub(in crate::engine) before_block: u64,
    /// The numbers of the blocks that contain such entries.
    pub(in crate::engine) blocks: BTreeSet<u64>,
}

impl PartitionState {
    /// Drops all of the partition's in-memory state, including its version vector.
    ///
    /// The vector must not outlive the records. If a later layout assigned the partition to this node again,
    /// peers would not resend the records. Peers would also conclude that the missing sessions had ended.
    ///
    /// The last sequence number of `origin`, this node's current run, is kept so that no dot is reused.
    pub(in crate::engine) fn release(&mut self, origin: Origin, before_block: u64, window: Window) {
        let given =
            if sojourn_model::injected_bug!(ReleaseForgetsNumbers) { 0 } else { self.last_given(&origin) };
        let blocks = self.index.newest_blocks().collect();
        // Advance the eviction count, so that store reads that started before the release are treated as
        // stale.
        let (evictions, filter) = (self.evictions() + 1, self.filter.take());
        *self = Self::new(self.slots.range(), Metadata::default(), window);
        self.filter = filter.inspect(|filter| filter.all_changed());
        (self.given, self.evicted) = (given, Evicted::starting_at(evictions));
        self.leftovers = Some(Leftovers { before_block, blocks });
    }

    /// Creates the startup state of a released partition that still has data on disk.
    pub(in crate::engine) fn released_before(range: KeyRange, window: Window, before_block: u64) -> Self {
        let leftovers = Leftovers { before_block, blocks: BTreeSet::new() };
        Self { leftovers: Some(leftovers), ..Self::new(range, Metadata::default(), window) }
    }

    /// Returns the cleanup that remains after a release, or `None` if the partition is ready to store data.
    pub(in crate::engine) fn leftovers(&self) -> Option<&Leftovers> {
        self.leftovers.as_ref()
    }

    /// Returns whether `block` predates the partition's release. If so, adds the block to the pending
    /// cleanup.
    pub(in crate::engine) fn is_left_in(&mut self, block: u64) -> bool {
        let leftovers = self.leftovers.as_mut().filter(|leftovers| block < leftovers.before_block);
        leftovers.map(|leftovers| leftovers.blocks.insert(block)).is_some()
    }

    /// Records that the released partition's data is deleted from the disk, so that the partition can store
    /// data again.
    pub(in crate::engine) fn cleared(&mut self) {
        self.leftovers = None;
    }

    /// Returns whether the partition has any records or received writes, and is not being cleaned up after a
    /// release.
    pub(in crate::engine) fn is_kept(&self) -> bool {
        let is_empty =
            self.digest.records == 0 && self.vectors.seen().dots.is_empty() && self.partial.is_empty();
        self.leftovers.is_none() && !is_empty
    }

    /// Returns the highest sequence number that `local_origin`, this node's current run, has assigned in this
    /// partition.
    pub(in crate::engine) fn last_given(&self, own: &Origin) -> u64 {
        self.given.max(self.vectors.contiguous().get(own))
    }

    /// Estimates the total size of the partition's records in bytes from the cached ones. Returns `None` if
    /// there are records, but none is cached.
    pub(in crate::engine) fn record_bytes(&self) -> Option<u64> {
        if self.digest.records == 0 {
            return Some(0);
        }
        let cached_bytes = self.slots_bytes.saturating_sub(self.slots.len() * super::SLOT_BYTES) as u64;
        cached_bytes.saturating_mul(self.digest.records).checked_div(self.cached)
    }
}
