//! PURE. One partition in memory: its records, which log entries it has received, and in which
//! blocks they are.
//!
//! Records are kept encoded. A changed record is pinned until a checkpoint has written it to the
//! store; any other may be evicted and read again.

pub(super) mod ahead_of_log;
mod cache;
pub(super) mod deltas;
mod evicted;
mod global_filter;
pub(super) mod idempotency;
mod key_map;
mod lookup;
pub(super) mod metadata;
mod quarantine;
mod ranges;
mod recount;
mod released;
mod seen;
mod snapshot;
mod stored_keys;
pub(super) mod vectors;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use sojourn_model::session::codec::patch::Patch;
use sojourn_model::session::{Key, VersionVector};

pub(super) use cache::{EVICTION_STEPS_MAX, SLOT_BYTES};
pub(crate) use global_filter::GlobalFilter;
pub(super) use key_map::KeyRange;
pub(super) use lookup::{Loaded, Lookup, Stored};
pub(super) use snapshot::{Snapshot, Taken};

use super::digest::{PartitionDigest, hash};
use super::log::Index;
use ahead_of_log::AheadOfLog;
use cache::Slot;
use deltas::{Changed, Deltas};
use evicted::Evicted;
use idempotency::Window;
use key_map::KeyMap;
use metadata::Metadata;
use recount::Recount;
use stored_keys::StoredKeys;
use vectors::Vectors;

/// A record of this length is hashed only once the digest is asked for.
const LONG_BYTES: usize = 4 << 10;

/// One partition.
#[derive(Debug)]
pub(super) struct PartitionState {
    /// The cached records.
    slots: KeyMap<Slot>,
    slots_bytes: usize,
    /// How many slots have a state. If there are more records than that, the store holds the
    /// others.
    cached: u64,
    /// Tells whether what was read from the store may be outdated.
    evicted: Evicted,
    stored_keys: StoredKeys,
    /// The last key that eviction has looked at.
    hand: Option<Key>,
    /// Records changed since the last checkpoint began: the slots that are [`Slot::dirty`].
    dirty: Vec<Key>,
    dirty_bytes: usize,
    deltas: Deltas,
    /// Records that the current checkpoint is writing to the store.
    flushing: Vec<Key>,
    /// Records with writes that came in a peer's state. The log does not hold these, so only a
    /// checkpoint makes them durable.
    unlogged: BTreeSet<Key>,
    metadata_changed: bool,
    partial: BTreeSet<Key>,
    /// Partial records that the disk may have lost, with the writes that the partition held when
    /// that was noticed.
    lost: BTreeMap<Key, VersionVector>,
    digest: PartitionDigest,
    /// The slots that are [`Slot::unhashed`]. They are pinned, and a checkpoint begins by hashing them.
    unhashed: Vec<Key>,
    /// Only of the global partition.
    filter: Option<Arc<GlobalFilter>>,
    /// Set while the digest is computed again. Until that is done, only the number of records in
    /// `digest` is right.
    recount: Option<Recount>,
    /// The oldest log block with an entry that the next checkpoint must cover.
    first_block: Option<u64>,
    /// As `first_block`, for the checkpoint that is being written.
    flushing_block: Option<u64>,
    pub(super) vectors: Vectors,
    ahead_of_log: AheadOfLog,
    pub(super) index: Index,
    pub(super) window: Window,
    /// The last number that this node had given to a write since its start when it released the
    /// partition; 0 if it has not released it.
    given: u64,
    leftovers: Option<released::Leftovers>,
}

impl PartitionState {
    pub(super) fn new(range: KeyRange, metadata: Metadata, window: Window) -> Self {
        let seen = metadata.vectors.seen();
        Self {
            slots: KeyMap::new(range),
            slots_bytes: 0,
            cached: 0,
            evicted: Evicted::default(),
            stored_keys: StoredKeys::new(metadata.digest.records),
            hand: None,
            dirty: Vec::new(),
            dirty_bytes: 0,
            deltas: Deltas::default(),
            flushing: Vec::new(),
            unlogged: BTreeSet::new(),
            metadata_changed: false,
            lost: metadata.partial.iter().map(|key| (*key, seen.clone())).collect(),
            partial: metadata.partial,
            digest: metadata.digest,
            unhashed: Vec::new(),
            filter: None,
            recount: metadata.recount.then(Recount::default),
            first_block: None,
            flushing_block: None,
            vectors: metadata.vectors,
            ahead_of_log: if sojourn_model::injected_bug!(TokenForgetsAtStart) {
                AheadOfLog::default()
            } else {
                metadata.ahead_of_log
            },
            index: Index::default(),
            window,
            given: 0,
            leftovers: None,
        }
    }

    /// Makes this the global partition, before any record changes.
    pub(super) fn make_global(&mut self) -> Arc<GlobalFilter> {
        let filter = self.filter.insert(Arc::default());
        self.partial.iter().for_each(|key| filter.add_missing(key));
        if self.digest.records == 0 || sojourn_model::injected_bug!(FilterIsEmptyAtStart) {
            filter.complete();
        }
        Arc::clone(filter)
    }

    pub(super) fn records(&self) -> u64 {
        self.digest.records
    }

    pub(super) fn digest(&mut self) -> PartitionDigest {
        for key in std::mem::take(&mut self.unhashed) {
            let Some(slot) = self.slots.get_mut(&key) else { continue };
            slot.unhashed = false;
            let missing = slot.state.as_ref().map_or(0, |state| hash(&key, state));
            self.digest.digest = self.digest.digest.wrapping_add(missing);
        }
        self.digest
    }

    pub(super) fn partial(&self) -> &BTreeSet<Key> {
        &self.partial
    }

    /// The state of a record that is in memory, as each is that [`Self::look_up`] has just given.
    pub(super) fn cached(&mut self, key: &Key) -> Option<&Bytes> {
        let slot = self.slots.get_mut(key)?;
        slot.used = true;
        slot.state.as_ref()
    }

    /// The state of a record, from memory or from what was just loaded.
    pub(super) fn look_up(&mut self, key: &Key, loaded: Option<&Loaded>) -> Lookup {
        if let Some(slot) = self.slots.get_mut(key) {
            slot.used = true;
            return match slot.state.clone() {
                Some(state) => Lookup::Held(state),
                None => self.absent(key),
            };
        }
        if !self.is_cold() || !self.stored_keys.may_have(key) {
            return self.absent(key);
        }
        // Since the store was read, the record may have changed, been checkpointed and been
        // evicted. So what was read counts only if the record has not been evicted since.
        let is_current = |loaded: &&Loaded| {
            loaded.key == *key && !self.evicted.any_since(loaded.evictions, |evicted| evicted == key)
        };
        match loaded.filter(is_current) {
            Some(Loaded { stored: Stored::Record(state, base), .. }) => {
                self.deltas.loaded(*key, base.clone());
                self.insert(*key, Slot { state: Some(state.clone()), used: true, ..Slot::default() });
                Lookup::Held(state.clone())
            }
            Some(Loaded { stored: Stored::Nothing, .. }) => {
                // Remembered, or each look for what is not there (the policy of a namespace without one) would ask
                // the disk. Not used yet, so that ids which somebody invents drive no session from memory.
                self.insert(*key, Slot::default());
                self.absent(key)
            }
            Some(Loaded { stored: Stored::Corrupt, .. }) => {
                self.quarantine(*key);
                Lookup::Quarantined
            }
            None => Lookup::Cold { evictions: self.evictions() },
        }
    }

    /// A key that is partial without a record is in quarantine.
    fn absent(&self, key: &Key) -> Lookup {
        if self.partial.contains(key) { Lookup::Quarantined } else { Lookup::Absent }
    }

    /// Replaces a record, or removes it if `state` is none. `held` is the old state as
    /// [`Self::look_up`] gave it; `is_partial` tells whether the new state is.
    pub(super) fn replace(
        &mut self,
        key: Key,
        held: Option<&Bytes>,
        state: Option<Bytes>,
        is_partial: bool,
        changed: Changed,
    ) {
        if let Some(filter) = &self.filter {
            filter.changed(&key);
            state.iter().for_each(|state| filter.add(&key, state));
        }
        self.deltas.changed(&key, changed);
        debug_assert!(self.cached(&key) == held, "the old state differs from the cached state");
        // A lost record stays partial until it is restored, whatever is merged meanwhile.
        if (is_partial || self.lost.contains_key(&key)) && state.is_some() {
            self.partial.insert(key);
        } else {
            self.partial.remove(&key);
            self.lost.remove(&key);
        }
        match (held, &state) {
            (_, None) => self.ahead_of_log.forget(&key),
            (None, Some(_)) => self.stored_keys.add(&key),
            (Some(_), Some(_)) => {}
        }
        self.set(key, |_| state);
    }

    /// Overwrites attributes of a record that is in memory; in place unless somebody else holds it.
    pub(super) fn patch<'n>(&mut self, key: Key, patch: &Patch, names: impl Iterator<Item = &'n str>) {
        self.filter.iter().for_each(|filter| filter.changed(&key));
        self.deltas.overwritten(&key, names);
        self.set(key, |held| held.map(|held| patch.apply(held)));
    }

    /// Makes the new state of a record of its old one, and keeps digest and sizes right.
    fn set(&mut self, key: Key, change: impl FnOnce(Option<Bytes>) -> Option<Bytes>) {
        let slot = self.slots.get_or_insert_with(key, || {
            self.slots_bytes += SLOT_BYTES;
            Slot::default()
        });
        let (bytes_before, was_dirty, held) = (slot.bytes(), slot.dirty, slot.state.take());
        if let Some(held) = &held {
            self.cached -= 1;
            self.digest.remove_hash(if slot.unhashed { 0 } else { hash(&key, held) });
            self.recount.iter_mut().for_each(|recount| recount.replace(&key, Some(held), None));
        }
        *slot = Slot { state: change(held), pinned: true, dirty: true, used: true, ..*slot };
        if let Some(state) = &slot.state {
            if (was_dirty || state.len() >= LONG_BYTES) && !std::mem::replace(&mut slot.unhashed, true) {
                self.unhashed.push(key);
            }
            self.digest.add_hash(if slot.unhashed { 0 } else { hash(&key, state) });
            self.recount.iter_mut().for_each(|recount| recount.replace(&key, None, Some(state)));
        }
        self.cached += u64::from(slot.state.is_some());
        self.slots_bytes = self.slots_bytes + slot.bytes() - bytes_before;
        self.dirty_bytes += slot.bytes();
        if was_dirty {
            // It counts already, as large as it was then.
            self.dirty_bytes = self.dirty_bytes.saturating_sub(bytes_before);
        } else {
            self.dirty.push(key);
        }
        self.metadata_changed = true;
    }

    /// Begins to count which records there are.
    pub(super) fn begin_key_count(&mut self) {
        self.stored_keys.begin_count(self.digest.records);
    }

    /// Counts the next of them.
    pub(super) fn count_keys(&mut self, records: &[(Key, Bytes)]) {
        self.stored_keys.count(records.iter().map(|(key, _)| key));
        if let Some(filter) = &self.filter {
            records.iter().for_each(|(key, state)| filter.add(key, state));
        }
    }

    /// All are counted, by one pass over memory and store since the count began: the disk is asked for no others.
    pub(super) fn end_key_count(&mut self) {
        self.stored_keys.end_count();
        self.filter.iter().for_each(|filter| filter.complete());
    }

    /// Notes that a record has writes that are not in the log.
    pub(super) fn not_logged(&mut self, key: Key) {
        self.unlogged.insert(key);
    }

    /// Whether any record has writes that are not in the log, and no checkpoint has synced them.
    pub(super) fn has_unlogged(&self) -> bool {
        !self.unlogged.is_empty()
    }

    pub(super) fn is_unlogged(&self, key: &Key) -> bool {
        self.unlogged.contains(key)
    }

    /// Notes that a log block has an entry that the next checkpoint must cover.
    pub(super) fn logged(&mut self, block: u64) {
        self.first_block.get_or_insert(block);
        self.metadata_changed = true;
    }

    /// Notes that the metadata has changed without a record.
    pub(super) fn touch_metadata(&mut self) {
        self.metadata_changed = true;
    }
}
