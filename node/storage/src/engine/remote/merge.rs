//! Merges a remote state or fragment into a local record.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use sojourn_model::session::codec::excerpt;
use sojourn_model::session::codec::patch::EncodedRecordPatch;
use sojourn_model::session::{DecodeError, Key, Session, SessionValidity, SessionView};

use crate::engine::partition::deltas::ChangedRecordParts;
use crate::engine::partition::{CacheLookup, LoadedRecord, PartitionState};
use crate::engine::shared::EngineShared;

/// A change to a record that a merge has computed but not yet applied.
pub(in crate::engine) struct PendingRecordChange {
    /// The encoded state before the merge, or `None` if there was no record.
    pub(in crate::engine) old_state: Option<Bytes>,
    /// The encoded state after the merge.
    pub(in crate::engine) new_state: Bytes,
    pub(in crate::engine) is_new_state_incomplete: bool,
    pub(in crate::engine) changed_parts: ChangedRecordParts,
    /// Whether the merge ends a live session, by revoking or expiring it. The session's content is then
    /// dropped.
    pub(in crate::engine) ends_session: bool,
    has_login_conflict: bool,
    has_value_older_than_removal: bool,
    /// Whether the merge changes the generation or adds to an incomplete record, which a carry-over may follow.
    pub(in crate::engine) may_displace: bool,
}

/// The result of merging a peer's full state, or a single replicated write, into a record.
pub(in crate::engine) enum MergeOutcome {
    Changed(PendingRecordChange),
    Unchanged,
    /// No record exists and the session's retention period has ended, so no record is created.
    RetentionExpired,
    /// The record is not cached, and must be read from the store before it can be merged.
    CacheMiss {
        evictions_before_disk_read: u64,
    },
}

impl EngineShared {
    /// Computes the result of merging `other` into the record for `key`, without applying it.
    pub(in crate::engine) fn compute_merge(
        &self,
        partition: &mut PartitionState,
        key: Key,
        other: Session,
        loaded: Option<&LoadedRecord>,
        now_ms: u64,
    ) -> Result<MergeOutcome, DecodeError> {
        let existing = match partition.look_up_record(&key, loaded) {
            CacheLookup::CacheMiss { evictions_before_disk_read } => {
                return Ok(MergeOutcome::CacheMiss { evictions_before_disk_read });
            }
            CacheLookup::Found(existing) => Some(existing),
            // A lost record's full state is fetched from peers. Until then, incoming fragments form a partial
            // record.
            CacheLookup::Absent | CacheLookup::LostAwaitingRepair => None,
        };
        // Do not recreate a record that the sweep may already have deleted. An existing record is always
        // merged, because the incoming state may be a revocation.
        match existing {
            None if self.can_discard_vacant_state(key, &other, now_ms) => Ok(MergeOutcome::RetentionExpired),
            None if self.can_delete_record(key, &other, now_ms) => {
                self.record_discarded_state(partition, key, &other);
                Ok(MergeOutcome::RetentionExpired)
            }
            Some(_)
                if sojourn_model::injected_bug!(OverIsNotMerged)
                    && self.can_delete_record(key, &other, now_ms) =>
            {
                Ok(MergeOutcome::Unchanged)
            }
            existing => self.merge_into_encoded_record(existing, other),
        }
    }

    /// Computes the result of merging `other` into the encoded record `existing`. Any error is caused by
    /// `other`, because `existing` was validated when it was read from the store.
    pub(in crate::engine) fn merge_into_encoded_record(
        &self,
        existing: Option<Bytes>,
        other: Session,
    ) -> Result<MergeOutcome, DecodeError> {
        let existing_view =
            existing.as_ref().map(|existing| SessionView::open(existing, &self.decode_limits)).transpose()?;
        let may_displace = existing_view.as_ref().is_some_and(|view| {
            view.redis_key_generation() < other.birth.redis_key_generation || !view.has_full_session_state()
        });
        // Deltas on disk and excerpts are valid only within the generation and for the owner that they were taken from.
        let is_same_generation = match existing_view {
            Some(view) if view.redis_key_generation() == other.birth.redis_key_generation => {
                self.compare_owners(&view, &other)?
            }
            _ => false,
        };
        let base = existing.as_ref().filter(|_| is_same_generation);
        let changed_parts = ChangedRecordParts::for_write(&other, base, self.config.base_bytes_min);
        let (session, new_state, was_live) = match &existing {
            None => {
                let new_state = other.encode();
                (other, new_state, false)
            }
            Some(existing) if is_same_generation => self.merge_with_minimal_decoding(existing, other)?,
            Some(existing) => {
                let write = other
                    .body()
                    .filter(|body| !other.complete && body.has_content())
                    .map(|_| other.birth.clone());
                let merged = self.merge_via_full_decode(existing, other)?;
                write.inspect(|target| self.count_write_to_replaced_copy(target, &merged.0));
                merged
            }
        };
        if existing.as_ref() == Some(&new_state) {
            return Ok(MergeOutcome::Unchanged);
        }
        // Never store a state that cannot be decoded again. This check also limits how much a malicious peer
        // can add to a session.
        if new_state.len() > self.config.limits.session_bytes_max {
            Session::decode(&new_state, &self.decode_limits)?;
        }
        // Time 0 is before every deadline, so this checks only whether the session is partial.
        let is_new_state_incomplete = session.liveness(0) == SessionValidity::Partial;
        let ends_session = was_live && session.has_ended();
        let has_login_conflict = session.has_login_conflict();
        Ok(MergeOutcome::Changed(PendingRecordChange {
            old_state: existing,
            new_state,
            is_new_state_incomplete,
            changed_parts,
            ends_session,
            has_login_conflict,
            has_value_older_than_removal: session.has_value_older_than_removal(),
            may_displace,
        }))
    }

    /// Returns whether the record keeps its owner when `other` merges into it. Counts `other` if it is a write that
    /// the merge discards.
    fn compare_owners(&self, record: &SessionView<'_>, other: &Session) -> Result<bool, DecodeError> {
        let Some(body) = other.body() else { return Ok(true) };
        let owner = record.owner()?;
        let merged = owner.join(body.owner());
        if !other.complete && body.has_content() && !body.owner().is_kept_by(merged) {
            self.foreign_write_count.fetch_add(1, Ordering::Relaxed);
        }
        Ok(merged == owner)
    }

    /// Merges `other` into the encoded `record`, decoding only the affected fields if possible. Both must
    /// belong to the same generation of the key, which changes when the key is deleted and created again.
    ///
    /// Returns the merged session (possibly with only the affected fields), the new encoded record, and
    /// whether the session was live before the merge.
    fn merge_with_minimal_decoding(
        &self,
        record: &Bytes,
        other: Session,
    ) -> Result<(Session, Bytes, bool), DecodeError> {
        if let Some((session, state)) = self.merge_via_partial_decode(record, &other)? {
            if self.config.verify_excerpts {
                let is_same = self.merge_via_full_decode(record, other)?.1 == state;
                assert!(is_same, "merging into an excerpt differs from merging into the whole session");
            }
            return Ok((session, state, true));
        }
        self.merge_via_full_decode(record, other)
    }

    /// Merges `other` into a record by decoding only the fields that `other` changes. Returns `None` if the
    /// merge needs the whole session.
    fn merge_via_partial_decode(
        &self,
        record: &Bytes,
        other: &Session,
    ) -> Result<Option<(Session, Bytes)>, DecodeError> {
        let Some((mut session, source)) =
            excerpt::decode_partially_for_merge(record, other, &self.decode_limits)?
        else {
            return Ok(None);
        };
        session.merge(other.clone());
        Ok(source.encode_with_changes(&session).map(|state| (session, state)))
    }

    fn merge_via_full_decode(
        &self,
        record: &Bytes,
        other: Session,
    ) -> Result<(Session, Bytes, bool), DecodeError> {
        let mut session = Session::decode(record, &self.decode_limits)?;
        let was_live = !session.has_ended();
        session.merge(other);
        let state = session.encode();
        Ok((session, state, was_live))
    }

    /// Builds a byte-level patch that merges the replicated write `fragment` into the cached record without
    /// decoding it. Returns `None` if the record is not cached, the write cannot be expressed as a patch, or
    /// the result would exceed the size limit.
    pub(in crate::engine) fn build_patch_for_replicated_write(
        &self,
        partition: &mut PartitionState,
        key: &Key,
        fragment: &Session,
    ) -> Option<EncodedRecordPatch> {
        let record = partition.cached_record(key)?;
        let patch = EncodedRecordPatch::from_fragment(record, fragment, &self.decode_limits)?;
        (patch.patched_len(record) <= self.config.limits.session_bytes_max).then_some(patch)
    }

    /// Applies a patch from [`Self::build_patch_for_replicated_write`] to the cached record.
    pub(in crate::engine) fn apply_merge_patch(
        &self,
        partition: &mut PartitionState,
        key: Key,
        patch: EncodedRecordPatch,
        fragment: &Session,
    ) {
        let full_merge =
            || Some(self.merge_via_full_decode(partition.cached_record(&key)?, fragment.clone()).ok()?.1);
        let expected = self.config.verify_excerpts.then(full_merge);
        let names = fragment.body().into_iter().flat_map(|body| body.attributes.keys());
        partition.patch_cached_attributes(key, &patch, names.map(|name| &**name));
        self.queue_if_patch_may_end_sessions(key);
        let is_same = expected.is_none_or(|it| it.as_ref() == partition.cached_record(&key));
        assert!(is_same, "patching differs from merging into the whole session");
    }

    /// Stores the result of merging replicated data into a record.
    ///
    /// If the merge ends the session, caches the old content for the change feed. If this node has received
    /// only part of the record, requests a full copy from peers.
    pub(in crate::engine) fn apply_record_change(
        &self,
        partition: &mut PartitionState,
        key: Key,
        change: PendingRecordChange,
    ) {
        let PendingRecordChange {
            old_state,
            new_state,
            is_new_state_incomplete,
            changed_parts,
            ends_session,
            has_login_conflict,
            has_value_older_than_removal,
            may_displace,
        } = change;
        if has_login_conflict {
            self.ending_queue.push(key);
        }
        self.queue_if_it_may_end_sessions(key, &new_state);
        partition.replace_record(
            key,
            old_state.as_ref(),
            Some(new_state.clone()),
            is_new_state_incomplete,
            changed_parts,
        );
        if let Some(old_state) = old_state.as_ref().filter(|_| may_displace)
            && let Err(error) = self.carry_over_displaced_record(partition, key, old_state, &new_state)
        {
            sojourn_base::warn!(%error, "cannot keep the content of a key that another region has recreated");
        }
        if has_value_older_than_removal
            && let Err(error) = self.repeat_overruled_removals(partition, key, &new_state)
        {
            sojourn_base::warn!(%error, "cannot repeat a removal that an evicted node's write has overruled");
        }
        if let Some(old_state) = old_state.filter(|_| ends_session) {
            self.ended_session_cache.insert(key, old_state, None);
        }
        if is_new_state_incomplete {
            self.incomplete_record_fetch_queue.push(key);
        }
    }
}
