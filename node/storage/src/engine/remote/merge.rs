//! Merges a remote state or fragment into a local record.

use bytes::Bytes;
use sojourn_model::session::codec::excerpt;
use sojourn_model::session::codec::patch::Patch;
use sojourn_model::session::{DecodeError, Key, Liveness, Session, SessionView};

use crate::engine::partition::deltas::Changed;
use crate::engine::partition::{Loaded, Lookup, PartitionState};
use crate::engine::shared::Shared;

/// A change to a record that a merge has computed but not yet applied.
pub(in crate::engine) struct Change {
    /// The encoded state before the merge, or `None` if there was no record.
    pub(in crate::engine) held: Option<Bytes>,
    /// The encoded state after the merge.
    pub(in crate::engine) state: Bytes,
    pub(in crate::engine) is_partial: bool,
    pub(in crate::engine) changed: Changed,
    /// Whether the merge ends a live session, and so drops its content.
    pub(in crate::engine) ends: bool,
}

/// The result of merging a state or fragment into a record.
pub(in crate::engine) enum Merged {
    Changed(Change),
    Unchanged,
    /// No record exists and the session's retention period has ended, so no record is created.
    TooLate,
    /// The record must be read from the store first.
    Cold {
        evictions: u64,
    },
}

impl Shared {
    /// Computes the result of merging `other` into the record for `key`, without applying it.
    pub(super) fn merge_into(
        &self,
        partition: &mut PartitionState,
        key: Key,
        other: Session,
        loaded: Option<&Loaded>,
        now_ms: u64,
    ) -> Result<Merged, DecodeError> {
        let held = match partition.look_up(&key, loaded) {
            Lookup::Cold { evictions } => return Ok(Merged::Cold { evictions }),
            Lookup::Held(held) => Some(held),
            // A lost record's full state is fetched from peers. Until then, incoming fragments form a partial
            // record.
            Lookup::Absent | Lookup::Quarantined => None,
        };
        // Do not recreate a record that the sweep may already have deleted. An existing record is always
        // merged, because the incoming state may be a revocation.
        match held {
            None if self.is_removable(&other, now_ms) => Ok(Merged::TooLate),
            Some(_) if sojourn_model::injected_bug!(OverIsNotMerged) && self.is_removable(&other, now_ms) => {
                Ok(Merged::Unchanged)
            }
            held => self.merge_encoded(held, other),
        }
    }

    /// Merges `other` into an encoded state. Any error is caused by `other`, because the existing state was
    /// validated when it was read from the store.
    pub(in crate::engine) fn merge_encoded(
        &self,
        held: Option<Bytes>,
        other: Session,
    ) -> Result<Merged, DecodeError> {
        let held_view = held.as_ref().map(|held| SessionView::open(held, &self.decode)).transpose()?;
        // Deltas on disk and excerpts are valid only within the generation that they were taken from.
        let is_same_generation = held_view.is_some_and(|view| view.generation() == other.birth.generation);
        let base = held.as_ref().filter(|_| is_same_generation);
        let changed = Changed::by(&other, base, self.config.base_bytes_min);
        let (session, state, was_live) = match &held {
            None => {
                let state = other.encode();
                (other, state, false)
            }
            Some(held) if is_same_generation => self.merged(held, other)?,
            Some(held) => self.merged_whole(held, other)?,
        };
        if held.as_ref() == Some(&state) {
            return Ok(Merged::Unchanged);
        }
        // Never store a state that cannot be decoded again. This check also limits how much a malicious peer
        // can add to a session.
        if state.len() > self.config.limits.session_bytes_max {
            Session::decode(&state, &self.decode)?;
        }
        // Time 0 is before every deadline, so this checks only whether the session is partial.
        let is_partial = session.liveness(0) == Liveness::Partial;
        let ends = was_live && session.has_ended();
        Ok(Merged::Changed(Change { held, state, is_partial, changed, ends }))
    }

    /// Merges `other` into a record, using an excerpt if possible. Returns the merged session (possibly an
    /// excerpt), the new record, and whether the session was live before the merge.
    fn merged(&self, held: &Bytes, other: Session) -> Result<(Session, Bytes, bool), DecodeError> {
        if let Some((session, state)) = self.merged_excerpt(held, &other)? {
            if self.config.verify_excerpts {
                let is_same = self.merged_whole(held, other)?.1 == state;
                assert!(is_same, "merging into an excerpt differs from merging into the whole session");
            }
            return Ok((session, state, true));
        }
        self.merged_whole(held, other)
    }

    /// Merges `other` by decoding only the fields that it changes. Returns `None` if the merge needs the
    /// whole session.
    fn merged_excerpt(&self, held: &Bytes, other: &Session) -> Result<Option<(Session, Bytes)>, DecodeError> {
        let Some((mut session, source)) = excerpt::take_for(held, other, &self.decode)? else {
            return Ok(None);
        };
        session.merge(other.clone());
        Ok(source.with(&session).map(|state| (session, state)))
    }

    fn merged_whole(&self, held: &Bytes, other: Session) -> Result<(Session, Bytes, bool), DecodeError> {
        let mut session = Session::decode(held, &self.decode)?;
        let was_live = !session.has_ended();
        session.merge(other);
        let state = session.encode();
        Ok((session, state, was_live))
    }

    /// Builds a patch that merges `fragment` into the cached record. Returns `None` if the record is not
    /// cached, the fragment needs a full merge, or the result would exceed the size limit.
    pub(in crate::engine) fn patch_for(
        &self,
        partition: &mut PartitionState,
        key: &Key,
        fragment: &Session,
    ) -> Option<Patch> {
        let held = partition.cached(key)?;
        let patch = Patch::of_fragment(held, fragment, &self.decode)?;
        (patch.patched_bytes(held) <= self.config.limits.session_bytes_max).then_some(patch)
    }

    /// Applies a patch from [`Self::build_merge_patch`] to the cached record.
    pub(in crate::engine) fn apply_patch(
        &self,
        partition: &mut PartitionState,
        key: Key,
        patch: Patch,
        fragment: &Session,
    ) {
        let whole = || Some(self.merged_whole(partition.cached(&key)?, fragment.clone()).ok()?.1);
        let expected = self.config.verify_excerpts.then(whole);
        let names = fragment.body().into_iter().flat_map(|body| body.attributes.keys());
        partition.patch(key, &patch, names.map(|name| &**name));
        let is_same = expected.is_none_or(|it| it.as_ref() == partition.cached(&key));
        assert!(is_same, "patching differs from merging into the whole session");
    }

    /// Replaces a record with its merged state. Caches the old state if the session ends, and requests the
    /// full state if the record is partial.
    pub(super) fn apply_change(&self, partition: &mut PartitionState, key: Key, change: Change) {
        let Change { held, state, is_partial, changed, ends } = change;
        partition.replace(key, held.as_ref(), Some(state), is_partial, changed);
        if let Some(held) = held.filter(|_| ends) {
            self.ended_cache.remember(key, held, None);
        }
        if is_partial {
            self.partial_keys.push(key);
        }
    }
}
