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

/// How a large record differs from its last full copy in the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::engine) struct RecordDeltaState {
    pub(in crate::engine) changed_parts: ChangedRecordParts,
    /// Whether the store has a delta for the record, which contains the fields that changed after its last
    /// full copy.
    pub(in crate::engine) has_stored_delta: bool,
}

/// Tracks how each large cached record differs from its full copy in the store, so that a checkpoint can
/// write only the changed fields.
#[derive(Debug, Default)]
pub(super) struct ChangedFieldTracker {
    delta_state_by_key: BTreeMap<Key, RecordDeltaState>,
}

impl Default for ChangedRecordParts {
    fn default() -> Self {
        Self::Fields(FieldNames::default())
    }
}

impl ChangedRecordParts {
    /// Returns which parts of `record` must be saved to disk after a write whose changes are in `fragment`.
    ///
    /// A record smaller than `base_bytes_min` is always saved in full, so the result is then `WholeRecord`.
    pub(in crate::engine) fn for_write(
        fragment: &Session,
        record: Option<&Bytes>,
        base_bytes_min: usize,
    ) -> Self {
        let is_large = record.is_some_and(|record| record.len() >= base_bytes_min);
        if is_large { Self::from_session_change(fragment) } else { Self::WholeRecord }
    }

    fn from_session_change(fragment: &Session) -> Self {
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

impl RecordDeltaState {
    /// Creates the change tracking state for a record that has no unsaved changes. `delta` is the record's
    /// stored delta, if it has one: the fields that changed after it was last written in full.
    pub(in crate::engine) fn from_stored_delta(delta: Option<&Session>) -> Self {
        Self {
            changed_parts: delta
                .map_or_else(ChangedRecordParts::default, ChangedRecordParts::from_session_change),
            has_stored_delta: delta.is_some(),
        }
    }
}

impl ChangedFieldTracker {
    /// Starts tracking which fields of a record change after it was loaded from disk. Only large records are
    /// tracked. For a small record, `delta_state` is `None` and this method does nothing.
    pub(super) fn track_loaded_record(&mut self, key: Key, delta_state: Option<RecordDeltaState>) {
        if let Some(delta_state) = delta_state {
            self.delta_state_by_key.insert(key, delta_state);
        }
    }

    /// Marks a record's stored data as corrupt, so that the next checkpoint rewrites the whole record and
    /// removes any separately stored changes.
    pub(super) fn mark_record_corrupt(&mut self, key: Key) {
        self.delta_state_by_key.insert(
            key,
            RecordDeltaState { changed_parts: ChangedRecordParts::WholeRecord, has_stored_delta: true },
        );
    }

    pub(super) fn track_change(&mut self, key: &Key, changed: ChangedRecordParts) {
        if let Some(delta_state) = self.delta_state_by_key.get_mut(key) {
            delta_state.changed_parts.merge(changed);
        }
    }

    /// Adds the attributes in `names` to the changed fields of the record at `key`.
    pub(super) fn track_overwritten_attributes<'n>(
        &mut self,
        key: &Key,
        names: impl Iterator<Item = &'n str>,
    ) {
        if let Some(RecordDeltaState { changed_parts: ChangedRecordParts::Fields(entries), .. }) =
            self.delta_state_by_key.get_mut(key)
        {
            entries.attributes.extend(names.map(SessionFieldName::from));
        }
    }

    /// Forgets which fields of a record have changed. Call this when the record is evicted from the cache.
    pub(super) fn untrack_record(&mut self, key: &Key) {
        self.delta_state_by_key.remove(key);
    }

    /// Takes the tracked changes of the record at `key`, so that a checkpoint can write them. If `is_large`
    /// is true, starts tracking the record again for the next checkpoint.
    pub(super) fn take_tracked_changes_for_checkpoint(
        &mut self,
        key: Key,
        is_large: bool,
    ) -> Option<RecordDeltaState> {
        let taken = self.delta_state_by_key.remove(&key);
        // Assume that the checkpoint writes the record in full. If it writes a delta instead,
        // `on_delta_written` corrects this state.
        if is_large {
            self.delta_state_by_key.insert(key, RecordDeltaState::from_stored_delta(None));
        }
        taken
    }

    /// Records that a checkpoint has written a delta for the record `key`, containing only its changed
    /// `fields`. Those fields stay marked as changed, because the next delta overwrites this one and must
    /// contain them too.
    pub(super) fn on_delta_written(&mut self, key: &Key, fields: FieldNames) {
        let Some(delta_state) = self.delta_state_by_key.get_mut(key) else { return };
        delta_state.has_stored_delta = true;
        if !sojourn_model::injected_bug!(DeltaForgetsTheLast) {
            // The next delta replaces this one in the store, so it must contain these fields too.
            delta_state.changed_parts.merge(ChangedRecordParts::Fields(fields));
        }
    }
}
