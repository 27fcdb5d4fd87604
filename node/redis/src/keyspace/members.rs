//! Adds members to sets and sorted sets, within the limits of a single record or of a sharded collection.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use bytes::Bytes;

use super::key::check_size_limit;
use super::shards::{CollectionKind, Entry, MEMBER_BYTES_MAX};
use super::{KeyContent, KeyInTransaction, ScoredMembers, SetMembers, spring};
use crate::error::CommandResult;

impl KeyInTransaction<'_> {
    /// Adds members to a set, and returns the number of members that were not present before.
    pub(crate) fn add_set_members(&mut self, members: &[&[u8]]) -> CommandResult<usize> {
        let present = self.as_set()?;
        let is_new = |member: &&&[u8]| present.is_none_or(|present| !present.contains(**member));
        let new: SetMembers =
            members.iter().filter(is_new).map(|member| Bytes::copy_from_slice(member)).collect();
        let added = new.len();
        if added > 0 {
            self.check_new_members(CollectionKind::Set, self.content(), new.iter())?;
            self.prepare_for_content_write();
            self.pending_changes.changed_fields_or_members.extend(new.iter().cloned());
            self.extend_content(CollectionKind::Set, new.into_iter().map(|member| (member, 0.0)));
        }
        Ok(added)
    }

    /// Adds or updates members of a sorted set.
    pub(crate) fn set_scores(&mut self, scores: ScoredMembers) -> CommandResult<()> {
        let present = self.as_sorted_set()?;
        if !scores.is_empty() {
            let new = scores.keys().filter(|member| present.is_none_or(|it| !it.contains_key(*member)));
            self.check_new_members(CollectionKind::SortedSet, self.content(), new)?;
            self.prepare_for_content_write();
            self.pending_changes.changed_fields_or_members.extend(scores.keys().cloned());
            self.extend_content(CollectionKind::SortedSet, scores.into_iter());
        }
        Ok(())
    }

    pub(crate) fn has_shards(&self) -> bool {
        self.stored_state.storage_flags.has_shards
    }

    /// Other sets stay in one record, where gRPC clients can read them.
    pub(super) fn can_be_sharded(&self, kind: CollectionKind) -> bool {
        !self.request_context.limits.restricts_sets()
            && (kind == CollectionKind::SortedSet || spring::is_expiration_set(self.name))
    }

    /// Returns whether the members of a stored collection are still part of the key, except for the changed ones.
    pub(super) fn keeps_stored_members(&self, stored: CollectionKind) -> bool {
        !self.pending_changes.drops_stored_members
            && self.content().is_none_or(|content| content.collection_kind() == Some(stored))
    }

    /// Shows members from the key's shards to the commands. Of one member's entries, the last counts.
    pub(super) fn add_stored_members(&mut self, kind: CollectionKind, entries: &[&Entry]) {
        if !entries.is_empty() {
            self.stored_state.has_content = true;
            self.extend_content(kind, entries.iter().map(|entry| entry.to_member_and_score()));
        }
    }

    pub(super) fn check_new_members<'m>(
        &self,
        kind: CollectionKind,
        present: Option<&KeyContent<'_>>,
        new: impl Iterator<Item = &'m Bytes>,
    ) -> CommandResult<()> {
        let sizes: Vec<usize> = new.map(Bytes::len).collect();
        let Some(&longest) = sizes.iter().max() else { return Ok(()) };
        if self.can_be_sharded(kind) {
            return check_size_limit("a member of this key", longest, MEMBER_BYTES_MAX, "bytes");
        }
        let limits = self.request_context.limits;
        let bytes = present.map_or(0, KeyContent::size_bytes) + sizes.iter().sum::<usize>();
        check_size_limit("a set", bytes, limits.content_bytes_max, "bytes")?;
        let count = present.map_or(0, |content| content.members().count()) + sizes.len();
        check_size_limit("a set", count, limits.set_members_max, "members")
    }

    fn extend_content(&mut self, kind: CollectionKind, members: impl Iterator<Item = (Bytes, f64)>) {
        let empty = match kind {
            CollectionKind::Set => KeyContent::Set(SetMembers::new()),
            CollectionKind::SortedSet => KeyContent::SortedSet(ScoredMembers::new()),
        };
        match self.content.get_or_insert(empty) {
            KeyContent::Set(present) => present.extend(members.map(|(member, _)| member)),
            KeyContent::SortedSet(present) => present.extend(members),
            KeyContent::String(_) | KeyContent::Hash(_) => {}
        }
    }
}
