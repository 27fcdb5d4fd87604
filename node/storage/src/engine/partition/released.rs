//! PURE. A partition that this node has released, until nothing of it is left on the disk.

use std::collections::BTreeSet;

use sojourn_model::session::Origin;

use super::evicted::Evicted;
use super::idempotency::Window;
use super::metadata::Metadata;
use super::{KeyRange, PartitionState};

/// What of a released partition is still on the disk, beside records.
#[derive(Debug)]
pub(in crate::engine) struct Leftovers {
    /// Its entries are all in earlier log blocks than this one.
    pub(in crate::engine) before_block: u64,
    /// The blocks that hold some.
    pub(in crate::engine) blocks: BTreeSet<u64>,
}

impl PartitionState {
    /// Forgets all that is held, the version vector with the records: were the vector to
    /// outlive them, no peer would send them again if a later layout gave the partition back,
    /// and whoever asks would take this node for one that had them and found them over.
    ///
    /// Of the writes of `origin`, this start of this node, the last number stays: no other
    /// write may ever have one of them.
    pub(in crate::engine) fn release(&mut self, origin: Origin, before_block: u64, window: Window) {
        let given =
            if sojourn_model::injected_bug!(ReleaseForgetsNumbers) { 0 } else { self.last_given(&origin) };
        let blocks = self.index.newest_blocks().collect();
        // Goes on, so that nothing read from the disk before this is taken for newer.
        let (evictions, filter) = (self.evictions() + 1, self.filter.take());
        *self = Self::new(self.slots.range(), Metadata::default(), window);
        self.filter = filter.inspect(|filter| filter.all_changed());
        (self.given, self.evicted) = (given, Evicted::starting_at(evictions));
        self.leftovers = Some(Leftovers { before_block, blocks });
    }

    /// After a start: the disk still holds something of a partition that was released.
    pub(in crate::engine) fn released_before(range: KeyRange, window: Window, before_block: u64) -> Self {
        let leftovers = Leftovers { before_block, blocks: BTreeSet::new() };
        Self { leftovers: Some(leftovers), ..Self::new(range, Metadata::default(), window) }
    }

    /// What is left of a released partition; none if it may be held.
    pub(in crate::engine) fn leftovers(&self) -> Option<&Leftovers> {
        self.leftovers.as_ref()
    }

    /// Whether a log block is one that holds only leftovers of the partition; notes it.
    pub(in crate::engine) fn is_left_in(&mut self, block: u64) -> bool {
        let leftovers = self.leftovers.as_mut().filter(|leftovers| block < leftovers.before_block);
        leftovers.map(|leftovers| leftovers.blocks.insert(block)).is_some()
    }

    /// Nothing is left on the disk: from here on it may be held again.
    pub(in crate::engine) fn cleared(&mut self) {
        self.leftovers = None;
    }

    /// Whether anything is held.
    pub(in crate::engine) fn is_kept(&self) -> bool {
        let is_empty =
            self.digest.records == 0 && self.vectors.seen().dots.is_empty() && self.partial.is_empty();
        self.leftovers.is_none() && !is_empty
    }

    /// The highest number that this start of this node has given to a write here.
    pub(in crate::engine) fn last_given(&self, own: &Origin) -> u64 {
        self.given.max(self.vectors.contiguous().get(own))
    }

    /// About how many bytes the records have; none if too few are in memory to tell.
    pub(in crate::engine) fn record_bytes(&self) -> Option<u64> {
        if self.digest.records == 0 {
            return Some(0);
        }
        let cached_bytes = self.slots_bytes.saturating_sub(self.slots.len() * super::SLOT_BYTES) as u64;
        cached_bytes.saturating_mul(self.digest.records).checked_div(self.cached)
    }
}
