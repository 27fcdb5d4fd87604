//! Assigns a collection's changed members to records, and plans the writes to those records.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_config::WriteAfterDeleteRule;
use sojourn_model::command::{
    Changes, NewRedisKeyProperties, RedisKeyAction, RedisKeyCreationCause, RedisKeyWrite, SetMemberChanges,
    TtlChange,
};
use sojourn_model::session::retention::UNLIMITED_TIMEOUT_MS;
use sojourn_service::internal::shards::{
    BRANCHES_SET, Branch, EMPTY_HINT_SET, ROOT_LINK_SET, SCORED_MEMBERS_SET,
};
use sojourn_service::service::keys::{KeyRequestContext, REDIS_SET_STORAGE_NAME};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::record::{Shard, read_sets, stored_set_name};
use super::{CollectionKind, Entry, ShardId, Shards};
use crate::error::{CommandResult, fail_with_reply};
use crate::keyspace::plan::stored_code_of;
use crate::keyspace::{KeyContent, KeyInTransaction, WritePlanner, spring_writes};

/// The number of members at which a record gets a branch.
const MEMBERS_BEFORE_BRANCHING: usize = 128;
/// The last level has 4,096 shards.
pub(crate) const LEVELS_BELOW_ROOT: usize = 3;
/// With the documented 1,000,000 members, these shards are half full on average.
const LAST_LEVEL_MEMBERS_MAX: usize = 512;

/// The records that a transaction changes for one key.
pub(crate) struct Placement {
    index: usize,
    /// Each has the root's branch that leads to it, if it gets a new member and may therefore be new itself.
    written: BTreeMap<ShardId, Option<Branch>>,
    /// The loaded shards of content that is gone. The daily scan finds the others.
    dropped: Vec<ShardId>,
    abandoned_expirations: usize,
}

/// Returns whether a key's changes involve scores or shards.
#[inline]
pub(crate) fn needs_placement(key: &KeyInTransaction<'_>) -> bool {
    let changes = &key.pending_changes;
    (changes.is_content_written || changes.is_content_fully_replaced)
        && match key.content() {
            _ if key.stored_state.storage_flags.uses_format_10 => true,
            Some(KeyContent::SortedSet(_)) => true,
            Some(KeyContent::Set(members)) => {
                members.len() > MEMBERS_BEFORE_BRANCHING && key.can_be_sharded(CollectionKind::Set)
            }
            _ => false,
        }
}

impl Shards {
    /// Applies a key's changes to the loaded records. Marks a shard as missing if it changes but is not writable.
    ///
    /// `nonce` must be random, and the same in every run of a transaction, which then needs the same new shards.
    pub(crate) fn place(
        &mut self,
        index: usize,
        key: &KeyInTransaction<'_>,
        nonce: &mut dyn FnMut() -> u64,
    ) -> CommandResult<Placement> {
        let root = ShardId::Root(index);
        self.add_snapshot(root, key.stored_state.encoded_record_if_live)?;
        let mut placement =
            Placement { index, written: BTreeMap::new(), dropped: Vec::new(), abandoned_expirations: 0 };
        let members: Vec<&Bytes> =
            if self.loaded[&root].kind.is_some_and(|kind| key.keeps_stored_members(kind)) {
                key.pending_changes.changed_fields_or_members.iter().collect()
            } else {
                placement.dropped = self.walk(root, None).0;
                let kind = key.content().and_then(KeyContent::collection_kind);
                let record = key.stored_state.encoded_record_if_live.cloned();
                self.loaded.insert(root, Shard { kind, record, ..Shard::default() });
                key.content().into_iter().flat_map(KeyContent::members).collect()
            };
        let Some(kind) = self.loaded[&root].kind else { return Ok(placement) };
        for member in members {
            let mut holders = self.request_path(root, Some(member));
            holders.retain(|id| !self.loaded[id].entries_of(member).is_empty());
            let previous = holders.iter().flat_map(|id| self.loaded[id].entries_of(member));
            let written_ms = previous
                .map(|it| it.written_ms().saturating_add(1))
                .fold(key.request_context.now_ms, u64::max);
            let score = key.content().and_then(|content| content.score_of(member));
            let mut entry = score.map(|score| Entry::new(kind, member, score, written_ms));
            if sojourn_model::injected_bug!(RemovalMissesShards) && entry.is_none() {
                holders.retain(|id| *id == root);
            }
            if holders.is_empty() && entry.is_some() {
                holders.push(self.find_room(&mut placement, key, kind, member, nonce)?);
            }
            for id in holders {
                let shard = self.loaded.entry(id).or_default();
                shard.kind = Some(kind);
                shard.replace(member, entry.take());
                placement.written.entry(id).or_default();
            }
        }
        placement.written.remove(&root);
        self.missing.extend(placement.written.keys().filter(|id| self.loaded[*id].slot.is_none()));
        Ok(placement)
    }

    /// Returns the record for a new member.
    ///
    /// A record takes none that belongs below an attached child. A command that has not found its member there, and
    /// writes to a shard that is not vacant, therefore needs no lock on that record.
    fn find_room(
        &mut self,
        placement: &mut Placement,
        key: &KeyInTransaction<'_>,
        kind: CollectionKind,
        member: &[u8],
        nonce: &mut dyn FnMut() -> u64,
    ) -> CommandResult<ShardId> {
        let mut id = ShardId::Root(placement.index);
        let mut parent_id = None;
        let mut root_branch = None;
        for level in 0..=LEVELS_BELOW_ROOT {
            let is_vacant = self.loaded.entry(id).or_default().is_vacant()
                && !sojourn_model::injected_bug!(VacantShardIsNotAttached);
            if let Some(parent_id) = parent_id.replace(id)
                && let Some(parent) = self.loaded.get_mut(&parent_id)
                && (is_vacant || !parent.is_attached(id))
            {
                parent.attach(id, key.request_context.now_ms);
                placement.written.entry(parent_id).or_default();
            }
            let shard = self.loaded.entry(id).or_default();
            if shard.attached_child_for(member).is_none() {
                placement.written.insert(id, root_branch);
                let capacity = if level == LEVELS_BELOW_ROOT {
                    LAST_LEVEL_MEMBERS_MAX
                } else {
                    MEMBERS_BEFORE_BRANCHING
                };
                if shard.entries.len() >= MEMBERS_BEFORE_BRANCHING
                    && let Some(abandoned) = spring_writes::abandoned_expirations(key)
                {
                    placement.abandoned_expirations += Arc::make_mut(&mut shard.entries)
                        .extract_if(.., |entry| abandoned.contains(&entry.score()))
                        .count();
                }
                // Without sharding, the command has checked the limits of a single record.
                if shard.entries.len() < capacity || level == 0 && !key.can_be_sharded(kind) {
                    return Ok(id);
                }
            }
            if shard.branches.is_empty() {
                let parent = id.name();
                shard.branches.push(Branch {
                    kind,
                    id: xxh3_128_with_seed(parent.as_deref().unwrap_or(key.name), nonce()),
                });
            }
            root_branch = root_branch.or(Some(shard.branches[0]));
            id = shard.branches[0].child_for(member);
        }
        fail_with_reply(
            "ERR the collection is full; it has room for at least 1000000 members (LIMIT_EXCEEDED)",
        )
    }

    /// Returns the writes to a key and its shards, by their indexes in the transaction.
    pub(crate) fn plan_writes(
        &self,
        placement: &Placement,
        key: &mut KeyInTransaction<'_>,
        planner: &mut WritePlanner<'_>,
    ) -> Result<Vec<(usize, RedisKeyWrite)>, Failure> {
        planner.commit_effects.abandoned_expirations += placement.abandoned_expirations;
        let context = key.request_context;
        let exists = key.exists();
        let Some(mut root_write) = planner.plan_key_write(key) else { return Ok(Vec::new()) };
        let mut writes = Vec::new();
        // A command that has locked only one of these shards must notice that its key is gone.
        for shard in placement.dropped.iter().map(|id| &self.loaded[id]).filter(|it| it.record.is_some()) {
            let action =
                RedisKeyAction::Delete { namespace: context.namespace.into(), allows_recreating_key: true };
            writes.extend(shard.build_write(context, action, Vec::new()));
        }
        if !matches!(root_write.action, RedisKeyAction::Delete { .. }) {
            for (id, root_branch) in &placement.written {
                let link =
                    root_branch.map(|it| [&key.stored_state.record_key.0[..], &it.encode()].concat().into());
                writes.extend(self.loaded[id].plan_write(context, link)?);
            }
            let root = &self.loaded[&ShardId::Root(placement.index)];
            let is_update = matches!(root_write.action, RedisKeyAction::Update);
            let stored = root.record.as_ref().filter(|_| is_update);
            root_write.changes.change_sets = root.diff(stored, !exists && !root.branches.is_empty())?;
            if is_update
                && root_write.changes.is_empty()
                && !key.pending_changes.is_ttl_changed
                && !writes.is_empty()
            {
                return Ok(writes);
            }
        }
        // The first write determines how the metrics count the request.
        writes.insert(0, (placement.index, root_write));
        Ok(writes)
    }
}

impl Shard {
    fn plan_write(
        &self,
        context: &KeyRequestContext<'_>,
        root_link: Option<Bytes>,
    ) -> Result<Option<(usize, RedisKeyWrite)>, Failure> {
        let mut change_sets = self.diff(self.record.as_ref(), false)?;
        if self.record.is_some() {
            return Ok(self.build_write(context, RedisKeyAction::Update, change_sets));
        }
        let add = root_link.into_iter().collect();
        change_sets.push(SetMemberChanges { name: ROOT_LINK_SET.into(), add, remove: Vec::new() });
        // Only the root has a TTL, so that `EXPIRE` writes one record.
        let properties = NewRedisKeyProperties {
            namespace: context.namespace.into(),
            creation_cause: RedisKeyCreationCause::WriteToAbsentKey,
            idle_timeout_ms: UNLIMITED_TIMEOUT_MS,
            absolute_timeout_ms: UNLIMITED_TIMEOUT_MS,
            redis_after_delete_rule_code: stored_code_of(WriteAfterDeleteRule::Always),
        };
        Ok(self.build_write(context, RedisKeyAction::CreateOrReplace(properties), change_sets))
    }

    fn build_write(
        &self,
        context: &KeyRequestContext<'_>,
        action: RedisKeyAction,
        change_sets: Vec<SetMemberChanges>,
    ) -> Option<(usize, RedisKeyWrite)> {
        let (index, observed_generation) = self.slot?;
        let changes = Changes { change_sets, ..Changes::default() };
        let ttl_change = TtlChange::Persist;
        Some((
            index,
            RedisKeyWrite { action, observed_generation, now_ms: context.now_ms, changes, ttl_change },
        ))
    }

    /// Returns the changes that turn the sets of the `stored` record into this shard.
    fn diff(&self, stored: Option<&Bytes>, has_empty_hint: bool) -> Result<Vec<SetMemberChanges>, Failure> {
        let names = [REDIS_SET_STORAGE_NAME, SCORED_MEMBERS_SET, BRANCHES_SET, EMPTY_HINT_SET];
        let mut changes = Vec::new();
        for (name, mut remove) in names.into_iter().zip(read_sets(stored, names)?) {
            let mut add: BTreeSet<Bytes> = match name {
                BRANCHES_SET => {
                    let links = self.links.iter().map(|link| link.encode());
                    self.branches.iter().map(|branch| branch.encode()).chain(links).collect()
                }
                EMPTY_HINT_SET if has_empty_hint => [Bytes::from_static(b"1")].into(),
                _ if self.kind.is_some_and(|kind| stored_set_name(kind) == name) => {
                    self.entries.iter().map(|entry| entry.encoded.clone()).collect()
                }
                _ => BTreeSet::new(),
            };
            remove.retain(|member| !add.remove(member));
            if !add.is_empty() || !remove.is_empty() {
                changes.push(SetMemberChanges { name: name.into(), add: add.into_iter().collect(), remove });
            }
        }
        Ok(changes)
    }
}
