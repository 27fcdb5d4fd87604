//! Tracks which fields of large records have changed, so that a checkpoint can write a delta instead of the
//! full record.
//!
//! The store keeps the last full copy of a large record (the base), and a delta. The delta is a fragment with
//! the fields that have changed since the base was written, and merging the two yields the record. A small
//! change to a large session is therefore a small write. Small records are not tracked: their deltas contain only touches.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use sojourn_model::session::codec::excerpt::FieldsToDecode;
use sojourn_model::session::{Key, Session, SessionFieldName};

/// The parts of a record that have changed since it was last written in full.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::engine) enum ChangedRecordParts {
    /// The named fields have changed. The session's idle timeout and time of last use may have changed too, but
    /// nothing else has.
    Fields(FieldNames),
    /// The change cannot be stored as a set of changed fields, so the record must be written in full.
    WholeRecord,
}

/// A set of field names of one session, grouped into attributes, counters and sets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::engine) struct FieldNames {
    attributes: BTreeSet<SessionFieldName>,
    counters: BTreeSet<SessionFieldName>,
    sets: BTreeSet<SessionFieldName>,
}

/// Tracks how each large cached record differs from its full copy in the store, so that a checkpoint can
/// write only the changed fields.
#[derive(Debug, Default)]
pub(super) struct ChangedFieldTracker {
    changes_by_key: BTreeMap<Key, ChangedRecordParts>,
}

impl Default for ChangedRecordParts {
    fn default() -> Self {
        Self::Fields(FieldNames::default())
    }
}

impl ChangedRecordParts {
    /// Returns which parts of `record` must be saved to disk after a write whose changes are in `fragment`.
    ///
    /// A record smaller than `base_bytes_min` is saved in full, unless the write only touches it.
    pub(in crate::engine) fn for_write(
        fragment: &Session,
        record: Option<&Bytes>,
        base_bytes_min: usize,
    ) -> Self {
        let is_large = record.is_some_and(|record| record.len() >= base_bytes_min);
        let may_be_touch = record.is_some() && fragment.body().is_some_and(|body| body.attributes.is_empty());
        if is_large || may_be_touch { Self::from_session_change(fragment) } else { Self::WholeRecord }
    }

    /// Returns whether only the idle timeout and the time of last use may have changed.
    pub(in crate::engine) fn is_touch(&self) -> bool {
        *self == Self::default()
    }

    pub(in crate::engine) fn from_session_change(fragment: &Session) -> Self {
        FieldsToDecode::from_fragment(fragment)
            .map_or(Self::WholeRecord, |parts| Self::Fields(FieldNames::from_selected_fields(&parts)))
    }

    fn merge(&mut self, other: Self) {
        match (&mut *self, other) {
            (Self::Fields(fields), Self::Fields(other_fields)) => fields.merge(other_fields),
            (_, Self::WholeRecord) => *self = Self::WholeRecord,
            (Self::WholeRecord, Self::Fields(_)) => {}
        }
    }
}

impl FieldNames {
    fn from_selected_fields(parts: &FieldsToDecode<'_>) -> Self {
        let names = |names: &[&str]| names.iter().map(|name| SessionFieldName::from(*name)).collect();
        Self {
            attributes: names(&parts.attributes),
            counters: names(&parts.counters),
            sets: names(&parts.sets),
        }
    }

    /// Converts the names to an `FieldsToDecode`, which is used to decode only these fields of a record.
    pub(in crate::engine) fn to_entry_selection(&self) -> FieldsToDecode<'_> {
        fn as_strs(names: &BTreeSet<SessionFieldName>) -> Vec<&str> {
            names.iter().map(|name| &**name).collect()
        }
        FieldsToDecode {
            attributes: as_strs(&self.attributes),
            counters: as_strs(&self.counters),
            sets: as_strs(&self.sets),
            set_members: None,
        }
    }

    fn merge(&mut self, mut other: Self) {
        self.attributes.append(&mut other.attributes);
        self.counters.append(&mut other.counters);
        self.sets.append(&mut other.sets);
    }
}

impl ChangedFieldTracker {
    /// Starts tracking a large record that was loaded from disk. `stored_delta` is `None` for a small record.
    pub(super) fn track_loaded_record(&mut self, key: Key, stored_delta: Option<ChangedRecordParts>) {
        self.changes_by_key.extend(stored_delta.map(|changes| (key, changes)));
    }

    pub(super) fn track_change(&mut self, key: &Key, changed: ChangedRecordParts) {
        if let Some(changes) = self.changes_by_key.get_mut(key) {
            changes.merge(changed);
        }
    }

    /// Adds the attributes in `names` to the changed fields of the record at `key`.
    pub(super) fn track_overwritten_attributes<'n>(
        &mut self,
        key: &Key,
        names: impl Iterator<Item = &'n str>,
    ) {
        if let Some(ChangedRecordParts::Fields(fields)) = self.changes_by_key.get_mut(key) {
            fields.attributes.extend(names.map(SessionFieldName::from));
        }
    }

    /// Forgets which fields of a record have changed. Call this when the record is evicted from the cache.
    pub(super) fn untrack_record(&mut self, key: &Key) {
        self.changes_by_key.remove(key);
    }

    /// Takes the tracked changes of the record at `key`, so that a checkpoint can write them. If `is_large`
    /// is true, starts tracking the record again, assuming that the checkpoint writes it in full.
    pub(super) fn take_tracked_changes_for_checkpoint(
        &mut self,
        key: Key,
        is_large: bool,
    ) -> Option<ChangedRecordParts> {
        if is_large {
            self.changes_by_key.insert(key, ChangedRecordParts::default())
        } else {
            self.changes_by_key.remove(&key)
        }
    }

    /// Records that a checkpoint has written only `fields`. They stay marked as changed, because the next delta
    /// replaces this one.
    pub(super) fn on_delta_written(&mut self, key: &Key, fields: FieldNames) {
        if !sojourn_model::injected_bug!(DeltaForgetsTheLast) {
            self.track_change(key, ChangedRecordParts::Fields(fields));
        }
    }
}
