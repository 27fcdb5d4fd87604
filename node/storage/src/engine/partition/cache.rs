//! PURE. The records of a partition that are in memory, and which of them may be evicted.

use std::hint::black_box;

use bytes::Bytes;
use sojourn_model::session::{Key, Origin};

use super::PartitionState;

/// The memory that a cached record takes beside its bytes.
pub(in crate::engine) const SLOT_BYTES: usize = 96;

/// How many records one eviction looks at.
pub(in crate::engine) const EVICTION_STEPS_MAX: usize = 16;

/// A cached record.
#[derive(Debug, Default)]
pub(super) struct Slot {
    /// None: there is no record, though the store may still hold one that was removed.
    pub(super) state: Option<Bytes>,
    /// It has changed since the last checkpoint, so it must not be evicted.
    pub(super) pinned: bool,
    /// It is among the records that the next checkpoint takes.
    pub(super) dirty: bool,
    /// It was used since the clock hand passed.
    pub(super) used: bool,
    /// The digest lacks its hash so far: it is long, or changes again and again, and nobody needs the digest after each
    /// change.
    pub(super) unhashed: bool,
}

impl Slot {
    pub(super) fn bytes(&self) -> usize {
        SLOT_BYTES + self.state.as_ref().map_or(0, Bytes::len)
    }
}

impl PartitionState {
    /// The memory taken by records, and by those of them that wait for the next checkpoint. What the current one
    /// writes does not count: if it did, many large records could leave no room for changes while they are written, and
    /// one checkpoint would follow the other without a pause.
    pub(in crate::engine) fn bytes(&self) -> (usize, usize) {
        (self.slots_bytes, self.dirty_bytes)
    }

    /// True if the store holds records that memory does not.
    pub(in crate::engine) fn is_cold(&self) -> bool {
        self.digest.records > self.cached
    }

    /// How many records have been evicted so far.
    pub(in crate::engine) fn evictions(&self) -> u64 {
        self.evicted.count()
    }

    /// Whether a record after one key and up to another may have been evicted since there were so many evictions.
    pub(in crate::engine) fn may_be_evicted(
        &self,
        after: Option<Key>,
        end: Option<Key>,
        evictions: u64,
    ) -> bool {
        let is_within =
            |key: &Key| after.is_none_or(|after| *key > after) && end.is_none_or(|end| *key <= end);
        self.evicted.any_since(evictions, is_within)
    }

    pub(in crate::engine) fn prefetch_slot(&self, key: &Key) {
        self.slots.prefetch(key);
    }

    /// Has the CPU load what each write of an origin changes, beside its record.
    pub(in crate::engine) fn prefetch_write(&self, origin: &Origin) {
        self.index.prefetch(origin);
        black_box((self.last_given(origin), self.bytes(), self.digest.records, self.first_block));
    }

    /// Puts a record into memory that has no slot.
    pub(super) fn insert(&mut self, key: Key, slot: Slot) {
        self.slots_bytes += slot.bytes();
        self.cached += u64::from(slot.state.is_some());
        self.slots.get_or_insert_with(key, || slot);
    }

    fn forget(&mut self, slot: &Slot) {
        self.slots_bytes -= slot.bytes();
        self.cached -= u64::from(slot.state.is_some());
    }

    /// Evicts one record, if one that may go is found soon (clock algorithm). Returns how many
    /// bytes that freed.
    pub(in crate::engine) fn evict(&mut self) -> usize {
        let mut victim = None;
        let mut hand = None;
        for (key, slot) in self.slots.after_mut(self.hand).take(EVICTION_STEPS_MAX) {
            hand = Some(*key);
            if !slot.pinned && !std::mem::take(&mut slot.used) {
                victim = Some(*key);
                break;
            }
        }
        self.hand = hand;
        victim.map_or(0, |key| self.drop_slot(&key))
    }

    pub(super) fn drop_slot(&mut self, key: &Key) -> usize {
        let Some(slot) = self.slots.remove(key) else { return 0 };
        self.forget(&slot);
        self.deltas.forget(key);
        self.evicted.add(*key);
        slot.bytes()
    }

    /// The records in memory after a key, ascending. One without a state was removed, but the store
    /// may still hold it.
    pub(in crate::engine) fn cached_after(
        &self,
        after: Option<Key>,
    ) -> impl Iterator<Item = (Key, Option<Bytes>)> + '_ {
        self.slots.after(after).map(|(key, slot)| (*key, slot.state.clone()))
    }
}
