//! Tracks which fields of large records have changed, so that a checkpoint can write a delta instead of the
//! full record.
//!
//! The store keeps the last full copy of a large record (the base), and a delta. The delta is a fragment with
//! the fields that have changed since the base was written, and merging the two yields the record. A small
//! change to a large session is therefore a small write.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use sojourn_model::session::codec::excerpt::Parts;
use sojourn_model::session::{Key, Name, Session};

/// The parts of a record that have changed since it was last written in full.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::engine) enum Changed {
    /// Only these fields have changed, and possibly the time of last use.
    Entries(Entries),
    /// The change cannot be expressed as a delta, so the record must be written in full.
    More,
}

/// The names of some of a session's attributes, counters and sets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::engine) struct Entries {
    attributes: BTreeSet<Name>,
    counters: BTreeSet<Name>,
    sets: BTreeSet<Name>,
}

/// How a large record differs from its last full copy in the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::engine) struct Base {
    pub(in crate::engine) changed: Changed,
    /// Whether the store currently contains a delta for the record.
    pub(in crate::engine) has_delta: bool,
}

/// The delta state of each large cached record that has a full copy in the store.
#[derive(Debug, Default)]
pub(super) struct Deltas {
    bases: BTreeMap<Key, Base>,
}

impl Default for Changed {
    fn default() -> Self {
        Self::Entries(Entries::default())
    }
}

impl Changed {
    /// Returns the scope of the change that `fragment` makes to `record`. Records smaller than
    /// `base_bytes_min` never have deltas, so their fields are not tracked.
    pub(in crate::engine) fn by(fragment: &Session, record: Option<&Bytes>, base_bytes_min: usize) -> Self {
        let is_large = record.is_some_and(|record| record.len() >= base_bytes_min);
        if is_large { Self::of(fragment) } else { Self::More }
    }

    fn of(fragment: &Session) -> Self {
        Parts::of(fragment).map_or(Self::More, |parts| Self::Entries(Entries::of(&parts)))
    }

    fn join(&mut self, other: Self) {
        match (&mut *self, other) {
            (Self::Entries(mine), Self::Entries(theirs)) => mine.join(theirs),
            (_, Self::More) => *self = Self::More,
            (Self::More, Self::Entries(_)) => {}
        }
    }
}

impl Entries {
    fn of(parts: &Parts<'_>) -> Self {
        let names = |names: &[&str]| names.iter().map(|name| Name::from(*name)).collect();
        Self {
            attributes: names(&parts.attributes),
            counters: names(&parts.counters),
            sets: names(&parts.sets),
        }
    }

    /// Returns the field names in the form that is needed to extract an excerpt of the record.
    pub(in crate::engine) fn parts(&self) -> Parts<'_> {
        fn names(names: &BTreeSet<Name>) -> Vec<&str> {
            names.iter().map(|name| &**name).collect()
        }
        Parts {
            attributes: names(&self.attributes),
            counters: names(&self.counters),
            sets: names(&self.sets),
            members: None,
        }
    }

    fn join(&mut self, mut other: Self) {
        self.attributes.append(&mut other.attributes);
        self.counters.append(&mut other.counters);
        self.sets.append(&mut other.sets);
    }
}

impl Base {
    /// Returns the state of a record that matches the store, given the record's stored delta if it has one.
    pub(in crate::engine) fn read(delta: Option<&Session>) -> Self {
        Self { changed: delta.map_or_else(Changed::default, Changed::of), has_delta: delta.is_some() }
    }
}

impl Deltas {
    /// Starts tracking a record that was loaded from the store, if it is large.
    pub(super) fn loaded(&mut self, key: Key, base: Option<Base>) {
        if let Some(base) = base {
            self.bases.insert(key, base);
        }
    }

    /// Marks a record's stored data as corrupt, so that the next checkpoint replaces the full copy and
    /// removes any delta.
    pub(super) fn corrupt(&mut self, key: Key) {
        self.bases.insert(key, Base { changed: Changed::More, has_delta: true });
    }

    pub(super) fn changed(&mut self, key: &Key, changed: Changed) {
        if let Some(base) = self.bases.get_mut(key) {
            base.changed.join(changed);
        }
    }

    /// Records that the attributes in `names` were overwritten.
    pub(super) fn overwritten<'n>(&mut self, key: &Key, names: impl Iterator<Item = &'n str>) {
        if let Some(Base { changed: Changed::Entries(entries), .. }) = self.bases.get_mut(key) {
            entries.attributes.extend(names.map(Name::from));
        }
    }

    /// Stops tracking a record that was evicted from the cache.
    pub(super) fn forget(&mut self, key: &Key) {
        self.bases.remove(key);
    }

    /// Returns a record's delta state for a checkpoint, and starts tracking changes for the next checkpoint.
    pub(super) fn taken(&mut self, key: Key, is_large: bool) -> Option<Base> {
        let taken = self.bases.remove(&key);
        // Assume that the checkpoint writes the record in full. If it writes a delta instead,
        // `record_delta_written` corrects this state.
        if is_large {
            self.bases.insert(key, Base::read(None));
        }
        taken
    }

    /// Records that a checkpoint wrote a delta with these fields instead of the full record.
    pub(super) fn written(&mut self, key: &Key, entries: Entries) {
        let Some(base) = self.bases.get_mut(key) else { return };
        base.has_delta = true;
        if !sojourn_model::injected_bug!(DeltaForgetsTheLast) {
            // The next delta replaces this one in the store, so it must contain these fields too.
            base.changed.join(Changed::Entries(entries));
        }
    }
}
