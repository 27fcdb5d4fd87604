//! Spreads a large collection over a tree of records, so that a write's cost does not depend on its size.
//!
//! The key's own record is the root. A full record gets a *branch* of 16 shards, among which a hash divides all further
//! members. Members never move, so they merge across regions like those of a single record.
//!
//! Commands see none of this. Before one runs, the members in its [`MemberScope`] are added to the key's content.
//! Afterward, `write` sends each changed member to its record.
//!
//! This module is pure: it uses no clock, randomness or I/O.

mod links;
mod record;
mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, RangeBounds};

use bytes::Bytes;
use sojourn_base::status::Failure;
pub(crate) use sojourn_service::internal::shards::{CollectionKind, ShardId};
use sojourn_service::service::keys::RedisKeyView;

pub(crate) use self::links::{VacantChild, is_vacant_shard, plan_detachment};
pub(crate) use self::record::Entry;
use self::record::Shard;
pub(crate) use self::write::LEVELS_BELOW_ROOT;
pub(super) use self::write::needs_placement;
use super::{KeyContent, KeyInTransaction};

/// Keeps the fullest shard within the size limit of a record.
pub(super) const MEMBER_BYTES_MAX: usize = 1_024;

pub(crate) type ScoreRange = (Bound<f64>, Bound<f64>);

/// The members that a command's result depends on. Every scope also shows whether the key exists.
pub(crate) enum MemberScope<'a> {
    Existence,
    Members(Vec<&'a [u8]>),
    /// These members, and whether the key exists without them.
    Removal(&'a [&'a [u8]]),
    Scores(ScoreRange),
    All,
}

impl MemberScope<'_> {
    /// Returns `None` if the members can be in any shard.
    pub(crate) fn named_members(&self) -> Option<&[&[u8]]> {
        match self {
            Self::Existence => Some(&[]),
            Self::Members(members) => Some(members),
            Self::Removal(members) => Some(members),
            Self::Scores(_) | Self::All => None,
        }
    }

    fn removed_members(&self) -> BTreeSet<&[u8]> {
        let members = if let Self::Removal(members) = self { *members } else { &[] };
        members.iter().copied().collect()
    }
}

/// The shards that a command has loaded, and those that it must load before it runs again.
#[derive(Clone, Default)]
pub(crate) struct Shards {
    loaded: BTreeMap<ShardId, Shard>,
    missing: BTreeSet<ShardId>,
}

impl Shards {
    /// Adds a record that the command may read, unless it is already loaded.
    pub(crate) fn add_snapshot(&mut self, id: ShardId, record: Option<&Bytes>) -> Result<(), Failure> {
        if let std::collections::btree_map::Entry::Vacant(vacant) = self.loaded.entry(id) {
            vacant.insert(Shard::decode(record)?);
        }
        Ok(())
    }

    /// Adds the transaction's key with this index, which the command may also write.
    pub(crate) fn add_writable(
        &mut self,
        id: ShardId,
        index: usize,
        view: &RedisKeyView<'_>,
    ) -> Result<(), Failure> {
        let shard = Shard::decode(view.live_key.as_ref().map(|live| live.record_view.record()))?;
        self.loaded.insert(id, Shard { slot: Some((index, view.redis_key_generation)), ..shard });
        Ok(())
    }

    /// Returns whether a shard has a member before and after a write to one, which proves that the key continues to exist.
    pub(crate) fn keeps_a_member(&self, id: ShardId, scope: &MemberScope<'_>) -> bool {
        let removals = usize::from(matches!(scope, MemberScope::Removal(_)));
        self.loaded.get(&id).is_some_and(|shard| shard.entries.len() > removals)
    }

    /// Returns whether a loaded record of the tree stores a member.
    pub(super) fn has_loaded_member(&self, root: ShardId) -> bool {
        self.walk(root, None).0.iter().any(|id| !self.loaded[id].entries.is_empty())
    }

    pub(crate) fn loaded_entry_count(&self) -> usize {
        self.loaded.values().map(|shard| shard.entries.len()).sum()
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.missing.is_empty()
    }

    pub(crate) fn take_missing(&mut self) -> Vec<(ShardId, Bytes)> {
        std::mem::take(&mut self.missing).into_iter().filter_map(|id| Some((id, id.name()?))).collect()
    }

    /// Returns the loaded records that can store members in `scope`, and marks the others as missing.
    pub(crate) fn request(&mut self, root: ShardId, scope: &MemberScope<'_>) -> BTreeSet<ShardId> {
        match scope.named_members() {
            Some(members) => {
                members.iter().flat_map(|member| self.request_path(root, Some(member))).collect()
            }
            None => self.request_path(root, None).into_iter().collect(),
        }
    }

    /// Returns the record that stores `member`, or else the one that it would be added to.
    pub(crate) fn locate(&self, root: ShardId, member: &[u8]) -> ShardId {
        let (path, _) = self.walk(root, Some(member));
        let is_holder = |id: &&ShardId| !self.loaded[*id].entries_of(member).is_empty();
        // The walk is depth-first, so the first leaf is the one under each record's first branch.
        let is_leaf = |id: &&ShardId| self.loaded[*id].attached_child_for(member).is_none();
        path.iter().find(is_holder).or_else(|| path.iter().find(is_leaf)).copied().unwrap_or(root)
    }

    /// If no loaded record shows that the key exists, marks one that may as missing. It is a child of the last loaded
    /// parent, so that repeated calls follow one path down.
    pub(crate) fn request_any_other_member(&mut self, root: ShardId, scope: &MemberScope<'_>) {
        let removed = scope.removed_members();
        let (ids, _) = self.walk(root, None);
        let shards = || ids.iter().rev().map(|id| &self.loaded[id]);
        if shards().flat_map(|shard| shard.entries.iter()).all(|entry| removed.contains(entry.member())) {
            let child = shards().flat_map(Shard::attached_children).find(|id| !self.loaded.contains_key(id));
            self.missing.extend(child);
        }
    }

    /// Adds the stored members in `scope` to the content of the transaction's key with this index.
    pub(super) fn load_members(
        &mut self,
        index: usize,
        key: &mut KeyInTransaction<'_>,
        scope: &MemberScope<'_>,
    ) -> Result<(), Failure> {
        let root = ShardId::Root(index);
        self.add_snapshot(root, key.stored_state.encoded_record_if_live)?;
        let Some(kind) = self.loaded[&root].kind.filter(|kind| key.keeps_stored_members(*kind)) else {
            return Ok(());
        };
        let mut found: Vec<&Entry> = Vec::new();
        let ids = self.request(root, scope);
        let all = || ids.iter().flat_map(|id| self.loaded[id].entries.iter());
        let mut add_entries_of = |member| {
            let (path, _) = self.walk(root, Some(member));
            found.extend(path.iter().flat_map(|id| self.loaded[id].entries_of(member)));
        };
        match (scope, scope.named_members()) {
            (_, Some(members)) => members.iter().copied().for_each(add_entries_of),
            // A later entry of the same member may be outside the range.
            (MemberScope::Scores(range), _) => {
                all().filter(|it| range.contains(&it.score())).for_each(|it| add_entries_of(it.member()));
            }
            _ => found.extend(all()),
        }
        found.retain(|entry| !key.pending_changes.changed_fields_or_members.contains(entry.member()));
        found.sort_unstable_by_key(|entry| entry.sort_key());
        key.add_stored_members(kind, &found);
        self.load_any_other_member(root, kind, key, &scope.removed_members());
        Ok(())
    }

    /// Makes sure that the content has a member that is not in `removed`, if the collection has one.
    fn load_any_other_member(
        &mut self,
        root: ShardId,
        kind: CollectionKind,
        key: &mut KeyInTransaction<'_>,
        removed: &BTreeSet<&[u8]>,
    ) {
        let is_known =
            key.content().into_iter().flat_map(KeyContent::members).any(|it| !removed.contains(&it[..]));
        if is_known || !self.is_complete() {
            return;
        }
        let (ids, unloaded) = self.walk(root, None);
        let changed = &key.pending_changes.changed_fields_or_members;
        let mut entries = ids.iter().flat_map(|id| self.loaded[id].entries.iter());
        match entries.find(|entry| !removed.contains(entry.member()) && !changed.contains(entry.member())) {
            Some(entry) => key.add_stored_members(kind, &[entry]),
            // Each run doubles the search, which bounds both the runs and the needless reads.
            None => self.missing.extend(unloaded.into_iter().take(ids.len() + 1)),
        }
    }

    fn request_path(&mut self, root: ShardId, member: Option<&[u8]>) -> Vec<ShardId> {
        let (ids, unloaded) = self.walk(root, member);
        self.missing.extend(unloaded);
        ids
    }

    /// Returns the loaded and the unloaded records that can store `member`, or any member, in depth-first order.
    fn walk(&self, root: ShardId, member: Option<&[u8]>) -> (Vec<ShardId>, Vec<ShardId>) {
        let mut ids = Vec::new();
        let mut unloaded = Vec::new();
        // A gRPC client can write any branch into a record, including one that forms a cycle.
        let mut followed = BTreeSet::new();
        let mut stack = vec![root];
        while let Some(id) = stack.pop() {
            let Some(shard) = self.loaded.get(&id) else {
                unloaded.push(id);
                continue;
            };
            ids.push(id);
            for branch in shard.branches.iter().rev().filter(|branch| followed.insert(branch.id)) {
                let is_attached = |child: &ShardId| shard.is_attached(*child);
                match member {
                    Some(member) => stack.extend(Some(branch.child_for(member)).filter(is_attached)),
                    None => stack.extend(branch.attached_children(&shard.links)),
                }
            }
        }
        (ids, unloaded)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use sojourn_service::internal::shards::Branch;

    use super::*;

    const ROOT: ShardId = ShardId::Root(0);

    fn shard(members: &[&'static str], branch_id: Option<u128>) -> Shard {
        let kind = CollectionKind::Set;
        let entries = members.iter().map(|it| Entry::new(kind, &Bytes::from(*it), 0.0, 0)).collect();
        let branches = branch_id.map(|id| Branch { kind, id }).into_iter().collect();
        Shard { kind: Some(kind), entries: Arc::new(entries), branches, ..Shard::default() }
    }

    #[test]
    fn search_follows_one_path_until_a_member_remains() {
        let mut shards = Shards::default();
        let mut next_after = |id, shard| {
            shards.loaded.insert(id, shard);
            shards.request_any_other_member(ROOT, &MemberScope::Removal(&[b"removed"]));
            shards.take_missing().into_iter().map(|(id, _)| id).collect::<Vec<_>>()
        };
        assert_eq!(next_after(ROOT, shard(&["removed"], Some(0x100))), [ShardId::Child(0x100)]);
        assert_eq!(next_after(ShardId::Child(0x100), shard(&[], Some(0x200))), [ShardId::Child(0x200)]);
        assert_eq!(next_after(ShardId::Child(0x200), shard(&["kept"], None)), []);
    }
}
