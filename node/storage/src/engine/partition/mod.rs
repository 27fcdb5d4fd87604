//! The in-memory state of one partition: its cached records, the log entries that it has received, and the
//! blocks that contain those entries.
//!
//! Records are cached in encoded form. A changed record is pinned until a checkpoint has written it to the
//! store. Any other record can be evicted and loaded again.
//!
//! This module is pure: it uses no clock, randomness or I/O.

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

/// Records of at least this size are hashed lazily, when the digest is requested.
const LONG_BYTES: usize = 4 << 10;

/// The in-memory state of one partition.
#[derive(Debug)]
pub(super) struct PartitionState {
    /// The record cache.
    slots: KeyMap<Slot>,
    slots_bytes: usize,
    /// The number of slots that contain a record. If the partition has more records than this, the rest are
    /// only in the store.
    cached: u64,
    /// Recent evictions, which show whether a record that was read from the store may be stale.
    evicted: Evicted,
    stored_keys: StoredKeys,
    /// The hand of the CLOCK eviction algorithm, which is the last key that it examined.
    hand: Option<Key>,
    /// The keys of the records that have changed since the last checkpoint began. Their slots have
    /// [`CacheSlot::is_dirty`] set.
    dirty: Vec<Key>,
    dirty_bytes: usize,
    deltas: Deltas,
    /// The keys of the records that the current checkpoint is writing to the store.
    flushing: Vec<Key>,
    /// The keys of records that contain writes merged from a peer's state. Those writes are not in the log,
    /// so only a checkpoint makes them durable.
    unlogged: BTreeSet<Key>,
    metadata_changed: bool,
    /// The keys of records whose full state must be fetched from a peer.
    partial: BTreeSet<Key>,
    /// Partial records whose content may have been lost on disk. Each key maps to the writes that the
    /// partition had received when the loss was detected.
    lost: BTreeMap<Key, VersionVector>,
    digest: PartitionDigest,
    /// The keys of the slots that have [`CacheSlot::is_unhashed`] set. These slots are pinned, and a
    /// checkpoint hashes them first.
    unhashed: Vec<Key>,
    /// The filter for logouts and policy changes. It is `None` except in the global partition.
    filter: Option<Arc<GlobalFilter>>,
    /// The progress of a digest rebuild, if one is running. Until the rebuild finishes, only the record count
    /// in `digest` is correct.
    recount: Option<Recount>,
    /// The oldest log block with an entry that the next checkpoint must cover.
    first_block: Option<u64>,
    /// The oldest log block with an entry that the checkpoint in progress covers.
    flushing_block: Option<u64>,
    pub(super) vectors: Vectors,
    ahead_of_log: AheadOfLog,
    pub(super) index: Index,
    pub(super) window: Window,
    /// The last sequence number that this run had assigned when it released the partition, or 0 if it has not
    /// released the partition.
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
            // The metadata does not say which partial records were lost on disk, so treat all of them as
            // lost.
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

    /// Marks this as the global partition, and returns its new filter. Call this before any record changes.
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

    /// Returns the partition's digest, after adding the hashes that were postponed.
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

    /// Returns a record's state if it is cached, and marks it as recently used. A record that
    /// [`Self::look_up`] has just returned is always cached.
    pub(super) fn cached(&mut self, key: &Key) -> Option<&Bytes> {
        let slot = self.slots.get_mut(key)?;
        slot.used = true;
        slot.state.as_ref()
    }

    /// Looks up a record in the cache. On a cache miss, uses and caches `loaded`, the result of an earlier
    /// store read, unless that result may be stale.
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
        // Since the store was read, the record may have been changed, checkpointed and evicted. The result of
        // the read is therefore valid only if the record has not been evicted since.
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
                // Cache the absence. Otherwise, every lookup of a missing record, such as the policy of a
                // namespace that has none, would read the disk. The slot is not marked as used, so that
                // lookups of made-up IDs do not evict real sessions.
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

    /// Returns the lookup result for a key that has no record: quarantined if the key is marked as partial,
    /// and absent otherwise.
    fn absent(&self, key: &Key) -> Lookup {
        if self.partial.contains(key) { Lookup::Quarantined } else { Lookup::Absent }
    }

    /// Replaces a record, or removes it if `state` is `None`. `old_state` must be the state that
    /// [`Self::look_up`] returned. `is_partial` says whether the new state is partial.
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
        // A lost record stays partial until it is restored, regardless of what is merged into it in the
        // meantime.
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

    /// Overwrites attributes of a cached record. The buffer is patched in place unless another reference to
    /// it exists.
    pub(super) fn patch<'n>(&mut self, key: Key, patch: &Patch, names: impl Iterator<Item = &'n str>) {
        self.filter.iter().for_each(|filter| filter.changed(&key));
        self.deltas.overwritten(&key, names);
        self.set(key, |held| held.map(|held| patch.apply(held)));
    }

    /// Replaces a record's state with the result of `change`, marks the record as dirty, and updates the
    /// digest and the size totals.
    fn set(&mut self, key: Key, change: impl FnOnce(Option<Bytes>) -> Option<Bytes>) {
        let slot = self.slots.get_or_insert_with(key, || {
            self.slots_bytes += SLOT_BYTES;
            Slot::default()
        });
        let (bytes_before, was_dirty, held) = (slot.bytes(), slot.dirty, slot.state.take());
        if let Some(held) = &held {
            self.cached -= 1;
            // An unhashed record counts in the digest with a hash of 0 until `digest` adds its real hash.
            self.digest.remove_hash(if slot.unhashed { 0 } else { hash(&key, held) });
            self.recount.iter_mut().for_each(|recount| recount.replace(&key, Some(held), None));
        }
        *slot = Slot { state: change(held), pinned: true, dirty: true, used: true, ..*slot };
        if let Some(state) = &slot.state {
            // Postpone hashing a record that is large or changes repeatedly, because only its final state
            // needs a hash.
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
            // `dirty_bytes` already includes this record with its previous size.
            self.dirty_bytes = self.dirty_bytes.saturating_sub(bytes_before);
        } else {
            self.dirty.push(key);
        }
        self.metadata_changed = true;
    }

    /// Starts rebuilding the Bloom filter of stored keys.
    pub(super) fn begin_key_count(&mut self) {
        self.stored_keys.begin_count(self.digest.records);
    }

    /// Adds a page of scanned records to the stored-key filter that is being rebuilt, and to the global
    /// filter if this partition has one.
    pub(super) fn count_keys(&mut self, records: &[(Key, Bytes)]) {
        self.stored_keys.count(records.iter().map(|(key, _)| key));
        if let Some(filter) = &self.filter {
            records.iter().for_each(|(key, state)| filter.add(key, state));
        }
    }

    /// Activates the rebuilt filter, so that lookups of other keys skip the disk. Call this only after a full
    /// scan of the cache and the store that started after `begin_filter_rebuild`.
    pub(super) fn end_key_count(&mut self) {
        self.stored_keys.end_count();
        self.filter.iter().for_each(|filter| filter.complete());
    }

    /// Marks a record as containing writes that are not in the log.
    pub(super) fn not_logged(&mut self, key: Key) {
        self.unlogged.insert(key);
    }

    /// Returns whether any record contains writes that are neither in the log nor synced by a checkpoint.
    pub(super) fn has_unlogged(&self) -> bool {
        !self.unlogged.is_empty()
    }

    pub(super) fn is_unlogged(&self, key: &Key) -> bool {
        self.unlogged.contains(key)
    }

    /// Records that `block` contains an entry that the next checkpoint must cover.
    pub(super) fn logged(&mut self, block: u64) {
        self.first_block.get_or_insert(block);
        self.metadata_changed = true;
    }

    /// Marks the metadata as changed, so that the next checkpoint writes it even if no record has changed.
    pub(super) fn touch_metadata(&mut self) {
        self.metadata_changed = true;
    }
}
