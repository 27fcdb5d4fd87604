//! PURE. Which large records the store need not take whole again.
//!
//! The store keeps a large record as it once was, and beside it the delta: the entries that have changed since, as a
//! fragment. Merging both gives the record. So a small change of a large session is a small write, whenever the next
//! checkpoint comes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use sojourn_model::session::codec::excerpt::Parts;
use sojourn_model::session::{Key, Name, Session};

/// What has changed in a record since the store took it whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::engine) enum Changed {
    /// These entries, and perhaps the last use.
    Entries(Entries),
    /// More than entries.
    More,
}

/// Names of entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::engine) struct Entries {
    attributes: BTreeSet<Name>,
    counters: BTreeSet<Name>,
    sets: BTreeSet<Name>,
}

/// How the store has a large record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::engine) struct Base {
    pub(in crate::engine) changed: Changed,
    /// The store has a delta of it.
    pub(in crate::engine) has_delta: bool,
}

/// The large records in memory of which the store has a base.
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
    /// What a fragment changes in a record that takes so many bytes. Of small ones nobody asks.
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

    /// For an excerpt.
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
    /// Of a record that was just read.
    pub(in crate::engine) fn read(delta: Option<&Session>) -> Self {
        Self { changed: delta.map_or_else(Changed::default, Changed::of), has_delta: delta.is_some() }
    }
}

impl Deltas {
    /// A record was read from the store.
    pub(super) fn loaded(&mut self, key: Key, base: Option<Base>) {
        if let Some(base) = base {
            self.bases.insert(key, base);
        }
    }

    /// The store has something of a record that cannot be read.
    pub(super) fn corrupt(&mut self, key: Key) {
        self.bases.insert(key, Base { changed: Changed::More, has_delta: true });
    }

    pub(super) fn changed(&mut self, key: &Key, changed: Changed) {
        if let Some(base) = self.bases.get_mut(key) {
            base.changed.join(changed);
        }
    }

    /// As [`Self::changed`], of attributes alone.
    pub(super) fn overwritten<'n>(&mut self, key: &Key, names: impl Iterator<Item = &'n str>) {
        if let Some(Base { changed: Changed::Entries(entries), .. }) = self.bases.get_mut(key) {
            entries.attributes.extend(names.map(Name::from));
        }
    }

    /// A record is in memory no longer.
    pub(super) fn forget(&mut self, key: &Key) {
        self.bases.remove(key);
    }

    /// A checkpoint takes a record: what has changed by now. What changes from here on counts for the next one.
    pub(super) fn taken(&mut self, key: Key, is_large: bool) -> Option<Base> {
        let taken = self.bases.remove(&key);
        if is_large {
            self.bases.insert(key, Base::read(None));
        }
        taken
    }

    /// A checkpoint has written a delta with these entries, not the whole record.
    pub(super) fn written(&mut self, key: &Key, entries: Entries) {
        let Some(base) = self.bases.get_mut(key) else { return };
        base.has_delta = true;
        if !sojourn_model::injected_bug!(DeltaForgetsTheLast) {
            base.changed.join(Changed::Entries(entries));
        }
    }
}
