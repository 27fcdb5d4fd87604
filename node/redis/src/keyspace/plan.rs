//! Turns a transaction's changes to a key into one write, or discards them under the key's logout rule.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;
use sojourn_config::WriteAfterDeleteRule;
use sojourn_model::command::{
    Changes, NewRedisKeyProperties, RedisKeyAction, RedisKeyCreationCause, RedisKeyWrite, SetMemberChanges,
    TtlChange,
};
use sojourn_model::session::retention::{RETENTION_AFTER_LAST_USE_MS, UNLIMITED_TIMEOUT_MS};
use sojourn_model::session::view::SessionFieldView;
use sojourn_model::session::{DecodeLimits, RedisKeyGeneration, SessionView, Value, ValueKind};
use sojourn_service::service::keys::{KEY_NAME_ATTRIBUTE, REDIS_SET_STORAGE_NAME, RedisKeyStatus};

use super::content::{
    KeyContent, SetMembers, field_to_attribute, field_to_attribute_name, stored_field_name_len,
};
use super::key::KeyInTransaction;
use super::login::{login_for_emptied_key, login_for_new_generation, login_for_update};
use super::read_history::RecentlyReadKeys;
use super::{spring, spring_writes};
use crate::rules::RulesSnapshot;
use crate::usage::WriteSampler;

/// The rules for whether a deleted key can be written again, ordered by the code (1 to 3) that a key's record
/// stores at creation. Code 0 means that the key was created before data format version 6.
pub(crate) const AFTER_DELETE_RULES_BY_STORED_CODE: [WriteAfterDeleteRule; 3] =
    [WriteAfterDeleteRule::Always, WriteAfterDeleteRule::IfSeenAbsent, WriteAfterDeleteRule::Never];
/// The record size up to which no single write can exceed the two limits below.
const SMALL_RECORD_BYTES_MAX: usize = 32 << 10;
/// The size, including tombstones, beyond which a record would approach the storage engine's limit.
const RECORD_BYTES_MAX: usize = 1_664 << 10;
/// The number of entries, including tombstones, beyond which a record would approach the decoder's limit.
const RECORD_ENTRIES_MAX: usize = 24_576;
/// An upper bound on the bytes that a new field or member takes in addition to its name and value.
const ENTRY_OVERHEAD_BYTES: usize = 16;
/// The maximum length of a stored key name, in bytes. A key with a longer name does not appear in `KEYS` and
/// `SCAN`.
const STORED_KEY_NAME_BYTES_MAX: usize = 64 << 10;

pub(super) fn stored_code_of(rule: WriteAfterDeleteRule) -> u8 {
    (1..).zip(AFTER_DELETE_RULES_BY_STORED_CODE).find(|(_, coded)| *coded == rule).map_or(0, |(code, _)| code)
}

/// The side effects to apply after a transaction has committed.
#[derive(Debug, Default)]
pub(crate) struct CommitEffects {
    /// One item for each discarded write, to report in the metrics and the log. The item is the
    /// `after_delete` setting that forbade writing the key after its deletion or its user's logout.
    pub(crate) rules_that_discarded_writes: Vec<WriteAfterDeleteRule>,
    /// The number of outdated entries that were dropped from Spring's expiration index.
    pub(crate) abandoned_expirations: usize,
    pub(crate) deleted_keys: Vec<Bytes>,
    /// The names of the collections of which the command has read mostly empty shards.
    pub(crate) sparse_collections: Vec<Bytes>,
    /// The names of the keys whose TTL was set, with their expiry times in milliseconds since the Unix epoch.
    pub(crate) expiring_keys: Vec<(Bytes, u64)>,
}

impl CommitEffects {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        let Self {
            rules_that_discarded_writes,
            abandoned_expirations,
            deleted_keys,
            sparse_collections,
            expiring_keys,
        } = self;
        rules_that_discarded_writes.is_empty()
            && *abandoned_expirations == 0
            && deleted_keys.is_empty()
            && sparse_collections.is_empty()
            && expiring_keys.is_empty()
    }
}

/// Converts a transaction's in-memory changes to storage writes. Depending on a key's `after_delete` setting,
/// it discards a write that would bring back a logged-out session.
pub(crate) struct WritePlanner<'a> {
    pub(crate) key_rules: RulesSnapshot,
    pub(crate) write_sampler: &'a WriteSampler,
    /// The version of each key that this connection last read. It is used to detect a write to a key that was
    /// deleted after the read. Such a write is discarded if the key is configured with `after_delete =
    /// "if_seen_absent"`.
    pub(crate) recently_read_keys: &'a Mutex<RecentlyReadKeys>,
    pub(crate) selected_database: u32,
    /// Whether to collect keyspace notifications. They are needed only if some client is subscribed.
    pub(crate) collects_keyspace_events: bool,
    /// Set if a command that was given only its key's record must run again as a transaction.
    pub(crate) needs_transaction: bool,
    pub(crate) commit_effects: CommitEffects,
}

impl WritePlanner<'_> {
    /// Returns the storage write for the transaction's changes to `key`, or `None` if there is nothing to
    /// write.
    ///
    /// If the key is configured with `after_delete = "if_seen_absent"`, also remembers which version of the
    /// key this connection read. That allows a later write to be discarded if the key was deleted after the
    /// read.
    #[inline]
    pub(super) fn plan_key_write(&mut self, key: &mut KeyInTransaction<'_>) -> Option<RedisKeyWrite> {
        self.record_read(key);
        let edits = &key.pending_changes;
        if edits.is_content_written || edits.is_ttl_changed || edits.is_deleted || edits.is_indexed {
            self.plan_write_for_changed_key(key)
        } else {
            // Spring reads the keys whose events it has missed, for example because the node that tracked them failed.
            if key.stored_state.status == RedisKeyStatus::Expired
                && edits.was_read_before_write
                && self.collects_keyspace_events
                && spring::is_expiry_trigger(key.name)
            {
                self.commit_effects
                    .expiring_keys
                    .push((Bytes::copy_from_slice(key.name), key.request_context.now_ms));
            }
            None
        }
    }

    /// Returns whether the key's logout rule would discard what the transaction has written to it so far.
    pub(crate) fn would_discard_content(&self, key: &KeyInTransaction<'_>) -> bool {
        if !key.pending_changes.is_content_written || !key.exists() {
            return false;
        }
        self.record_read(key);
        self.find_rule_that_discards_write(key, self.leaves_tombstone(key)).is_some()
    }

    #[inline]
    fn record_read(&self, key: &KeyInTransaction<'_>) {
        let edits = &key.pending_changes;
        if edits.was_read_before_write || edits.is_deleted {
            let saw_session = key.stored_state.has_content && !edits.is_deleted && self.tracks_reads(key);
            self.recently_read_keys.lock().record_read(
                self.selected_database,
                key.name,
                saw_session.then_some(key.stored_state.generation),
            );
        }
    }

    fn leaves_tombstone(&self, key: &KeyInTransaction<'_>) -> bool {
        key.pending_changes.existed_when_deleted
            || key.pending_changes.is_deleted && self.may_arrive_later(key)
    }

    fn plan_write_for_changed_key(&mut self, key: &mut KeyInTransaction<'_>) -> Option<RedisKeyWrite> {
        let leaves_tombstone = self.leaves_tombstone(key);
        if let Some(rule) = self.find_rule_that_discards_write(key, leaves_tombstone) {
            self.commit_effects.rules_that_discarded_writes.push(rule);
            if !leaves_tombstone {
                return None;
            }
            // The transaction deleted the key and then wrote it. Discard the write, but keep the delete.
            key.content = None;
        }
        if self.collects_keyspace_events {
            let name = || Bytes::copy_from_slice(key.name);
            self.commit_effects.deleted_keys.extend(key.pending_changes.emits_del_event.then(name));
            let expiry = key.expires_at_ms.filter(|_| key.pending_changes.is_ttl_changed && key.exists());
            self.commit_effects.expiring_keys.extend(expiry.map(|at_ms| (name(), at_ms)));
        }
        let (action, changes, ttl_change) = match key.content.take() {
            Some(content) => {
                // The generation of a delete makes the logout win over every write that has not seen it.
                let logs_out = key.pending_changes.completes_logout
                    || key.stored_state.has_content
                        && !key.stored_state.is_logged_out_spring_session
                        && spring_writes::is_final_logout(&self.key_rules.prefixes, key.name, &content);
                self.plan_content_write(key, content, leaves_tombstone || logs_out)
            }
            None if leaves_tombstone => {
                // A numbered record of data format 5 can be deleted only once.
                let can_delete = key.stored_state.encoded_record_if_live.is_some()
                    || key.stored_state.status == RedisKeyStatus::NoRecord;
                let namespace = (key.stored_state.can_recreate_key_in_same_record || can_delete)
                    .then(|| key.request_context.namespace.into())?;
                (
                    RedisKeyAction::Delete {
                        namespace,
                        allows_recreating_key: key.stored_state.can_recreate_key_in_same_record,
                    },
                    Changes::default(),
                    TtlChange::Keep,
                )
            }
            None if !key.stored_state.has_content => return None,
            None if key.pending_changes.is_expiry_set_in_past => {
                (RedisKeyAction::Update, Changes::default(), TtlChange::Set(0))
            }
            // The last field or member was removed. Keep the record, so that fields that another region adds
            // concurrently survive.
            None => {
                // Another region's write to a shard would not remove a new TTL.
                let ttl_change = if key.stored_state.has_ttl || key.has_shards() {
                    TtlChange::Keep
                } else {
                    TtlChange::ResetToCreationTtl
                };
                let changes = Changes {
                    set_auth: login_for_emptied_key(key),
                    ..build_changes_to_replace_content(key, None, false)
                };
                (RedisKeyAction::Update, changes, ttl_change)
            }
        };
        Some(RedisKeyWrite {
            action,
            observed_generation: key.stored_state.generation,
            now_ms: key.request_context.now_ms,
            changes,
            ttl_change,
        })
    }

    /// Returns whether deleting an absent key needs a tombstone, because replication, an import or a restore may still
    /// bring the key.
    fn may_arrive_later(&self, key: &KeyInTransaction<'_>) -> bool {
        key.request_context.keys_may_exist_on_other_nodes
            || matches!(key.stored_state.status, RedisKeyStatus::NoRecord | RedisKeyStatus::Expired)
                && !key.exists()
                && self.key_rules.prefixes.may_have_logout_rule(key.name)
    }

    /// Returns the key's `after_delete` rule if that rule forbids this write, because the write would bring
    /// back a deleted or logged-out key. Returns `None` if the write is allowed, as deletes always are.
    fn find_rule_that_discards_write(
        &self,
        key: &KeyInTransaction<'_>,
        leaves_tombstone: bool,
    ) -> Option<WriteAfterDeleteRule> {
        if leaves_tombstone && !key.exists()
            || key.pending_changes.completes_logout
            || sojourn_model::injected_bug!(LateSaveBeginsAnew)
        {
            return None;
        }
        let is_logged_out = matches!(
            key.stored_state.status,
            RedisKeyStatus::Deleted | RedisKeyStatus::InvalidatedByLogoutOrRotation
        );
        if let Some(content) = key.content()
            && (is_logged_out || leaves_tombstone || spring_writes::follows_logout(key))
            && self.logout_rule_of_write(key, content) == WriteAfterDeleteRule::Never
        {
            return Some(WriteAfterDeleteRule::Never);
        }
        if self.restores_session_over_other_content(key) {
            return Some(WriteAfterDeleteRule::Never);
        }
        if !key.exists() && !key.stored_state.has_content || sojourn_model::injected_bug!(StaleSaveIsStored) {
            return None;
        }
        // The write is stale only if this connection saw a session with this rule, and the key was deleted or
        // logged out afterward.
        let read_generation =
            self.recently_read_keys.lock().key_generation_at_last_read(self.selected_database, key.name)?;
        let is_stale = is_logged_out || key.stored_state.generation.was_deleted_since(read_generation);
        (is_stale && self.tracks_reads(key)).then_some(WriteAfterDeleteRule::IfSeenAbsent)
    }

    fn logout_rule_of_write(
        &self,
        key: &KeyInTransaction<'_>,
        content: &KeyContent<'_>,
    ) -> WriteAfterDeleteRule {
        let rules = &self.key_rules.prefixes;
        if key.pending_changes.is_counter_or_lock {
            rules.logout_rule_of_counter_or_lock(key.name, content)
        } else {
            rules.logout_rule(key.name, content)
        }
    }

    /// Returns whether the write brings a session to a key that was deleted, and then written with something that no
    /// library's rule covers. That write must not clear the way for a stale one.
    fn restores_session_over_other_content(&self, key: &KeyInTransaction<'_>) -> bool {
        let rules = &self.key_rules.prefixes;
        let never = WriteAfterDeleteRule::Never;
        key.pending_changes.is_content_written
            && key.stored_state.generation.was_deleted_since(RedisKeyGeneration::NONE)
            // A configured rule covers all content, and may be newer than the delete.
            && rules.configured_logout_rule(key.name).is_none()
            && key.content().is_some_and(|it| self.logout_rule_of_write(key, it) == never)
            && key.stored_content().is_none_or(|it| rules.logout_rule(key.name, &it) != never)
    }

    /// Returns whether the key has the rule `if_seen_absent` at the end of the transaction.
    #[inline]
    fn tracks_reads(&self, key: &KeyInTransaction<'_>) -> bool {
        let rules = &self.key_rules.prefixes;
        match key.content() {
            Some(content) => rules.tracks_reads(key.name, content),
            None => rules.configured_logout_rule(key.name) == Some(WriteAfterDeleteRule::IfSeenAbsent),
        }
    }

    /// Plans the write for a key that still has content at the end of the transaction. The write either
    /// updates the stored record, or replaces it with a new generation (a fresh version of the record that
    /// inherits no old content).
    fn plan_content_write(
        &self,
        key: &KeyInTransaction<'_>,
        content: KeyContent<'_>,
        follows_delete: bool,
    ) -> (RedisKeyAction, Changes, TtlChange) {
        let generation_cause = find_reason_to_replace_record(key, &content, follows_delete);
        if key.pending_changes.is_content_written {
            let location = (self.selected_database, key.name);
            self.write_sampler.observe(&self.key_rules, location, &content, generation_cause.is_some());
        }
        let is_collection = !matches!(content, KeyContent::String(_));
        let ttl_ms = key.expires_at_ms.map(|at_ms| {
            // A TTL of exactly `UNLIMITED_TIMEOUT_MS` would mean "no TTL", so add one millisecond in that case.
            let ttl_ms = at_ms.saturating_sub(key.request_context.now_ms);
            ttl_ms + u64::from(ttl_ms == UNLIMITED_TIMEOUT_MS)
        });
        let merges_json = !is_collection && self.key_rules.prefixes.merges_json_members(key.name);
        let (action, mut changes, ttl) = match generation_cause {
            None => {
                let ttl = match ttl_ms {
                    // A string wins or loses as a whole, so even `INCR` and `KEEPTTL` write its deadline.
                    Some(ttl_ms) if key.pending_changes.is_ttl_changed || !is_collection => {
                        TtlChange::Set(ttl_ms)
                    }
                    Some(_) => TtlChange::Keep,
                    None if is_collection => TtlChange::Persist,
                    None => TtlChange::Set(UNLIMITED_TIMEOUT_MS),
                };
                let changes = Changes {
                    set_auth: login_for_update(&self.key_rules.prefixes, key, &content),
                    ..diff_against_stored_content(key, content, merges_json)
                };
                (RedisKeyAction::Update, changes, ttl)
            }
            Some(generation_cause) => {
                let new_generation = self.build_new_key_properties(key, &content, generation_cause, ttl_ms);
                let ttl =
                    if ttl_ms.is_none() && is_collection { TtlChange::Persist } else { TtlChange::Keep };
                let set_auth =
                    login_for_new_generation(&self.key_rules.prefixes, key, &content, generation_cause);
                (
                    RedisKeyAction::CreateOrReplace(new_generation),
                    Changes { set_auth, ..key_content_to_changes(content, merges_json) },
                    ttl,
                )
            }
        };
        let has_name = generation_cause.is_none() && key.stored_state.storage_flags.stores_key_name;
        if !has_name
            && key.name.len() <= STORED_KEY_NAME_BYTES_MAX
            // The index already contains the ID, and a logout needs the name to report its event.
            && (key.pending_changes.is_indexed || self.key_rules.prefixes.should_store_key_name(key.name))
        {
            let name = Value { kind: ValueKind::Data, bytes: Bytes::copy_from_slice(key.name) };
            changes.set_attributes.push((KEY_NAME_ATTRIBUTE.into(), name));
        }
        (action, changes, ttl)
    }

    fn build_new_key_properties(
        &self,
        key: &KeyInTransaction<'_>,
        content: &KeyContent<'_>,
        creation_cause: RedisKeyCreationCause,
        ttl_ms: Option<u64>,
    ) -> NewRedisKeyProperties {
        let rule = self.logout_rule_of_write(key, content);
        let inherits_deadline = creation_cause == RedisKeyCreationCause::Compaction;
        let deadline_ms = key.stored_state.absolute_deadline_ms.filter(|_| inherits_deadline);
        let remaining_ms =
            deadline_ms.map_or(u64::MAX, |at_ms| at_ms.saturating_sub(key.request_context.now_ms).max(1));
        // A hash or set without a TTL is pinned. Its idle timeout applies only once it is empty, and sets how
        // long the record is kept.
        let default_idle_timeout_ms = if matches!(content, KeyContent::String(_)) {
            UNLIMITED_TIMEOUT_MS
        } else {
            RETENTION_AFTER_LAST_USE_MS
        };
        NewRedisKeyProperties {
            namespace: key.request_context.namespace.into(),
            creation_cause,
            idle_timeout_ms: ttl_ms.unwrap_or(default_idle_timeout_ms),
            absolute_timeout_ms: remaining_ms.min(key.request_context.limits.absolute_timeout_ms),
            redis_after_delete_rule_code: stored_code_of(rule),
        }
    }
}

/// Returns the reason why this write must replace the key's whole record with a fresh version (a new
/// *generation*). For example, the key may be new, or its record may need compaction. Returns `None` if the
/// write can update the existing record.
fn find_reason_to_replace_record(
    key: &KeyInTransaction<'_>,
    content: &KeyContent<'_>,
    follows_delete: bool,
) -> Option<RedisKeyCreationCause> {
    let stored = &key.stored_state;
    match stored.encoded_record_if_live {
        Some(_) if !stored.can_recreate_key_in_same_record => None,
        _ if follows_delete || stored.status == RedisKeyStatus::InvalidatedByLogoutOrRotation => {
            Some(RedisKeyCreationCause::DeleteAndRecreate)
        }
        None => Some(RedisKeyCreationCause::WriteToAbsentKey),
        Some(record) => would_overflow(key, content, record).then_some(RedisKeyCreationCause::Compaction),
    }
}

/// Returns whether the record has no room for both the write and its tombstones.
///
/// The storage engine normally prunes tombstones long before. It cannot if a client replaces most of a very large
/// key in one command.
fn would_overflow(key: &KeyInTransaction<'_>, content: &KeyContent<'_>, record: &Bytes) -> bool {
    let changes = &key.pending_changes;
    if record.len() <= SMALL_RECORD_BYTES_MAX || !changes.is_content_written {
        return false;
    }
    let writes_all =
        changes.is_content_fully_replaced || key.stored_state.storage_flags.needs_full_comparison_on_write;
    let is_written = |name: &[u8]| writes_all || changes.changed_fields_or_members.contains(name);
    let written_sizes: Vec<usize> = match content {
        KeyContent::String(_) if !writes_all => return false,
        KeyContent::String(value) => vec![value.len()],
        KeyContent::Hash(fields) => fields
            .iter()
            .filter(|(field, _)| is_written(field))
            .map(|(field, value)| stored_field_name_len(field) + value.len())
            .collect(),
        _ if content.collection_kind().is_some_and(|kind| key.can_be_sharded(kind)) => return false,
        KeyContent::Set(_) | KeyContent::SortedSet(_) => {
            content.members().filter(|it| is_written(it)).map(Bytes::len).collect()
        }
    };
    let mut bytes =
        record.len() + written_sizes.iter().map(|size| size + ENTRY_OVERHEAD_BYTES).sum::<usize>();
    if bytes > RECORD_BYTES_MAX {
        for_each_record_entry(record, |entry| match entry {
            SessionFieldView::Attribute(name, value) if is_written(name.as_bytes()) => {
                bytes -= value.bytes.len()
            }
            _ => {}
        });
    }
    let counts = SessionView::open(record, &DecodeLimits::default()).and_then(|view| view.count_entries());
    bytes > RECORD_BYTES_MAX
        || counts.is_ok_and(|counts| counts.live + counts.removed + written_sizes.len() > RECORD_ENTRIES_MAX)
}

fn for_each_record_entry<'r>(record: &'r Bytes, visit: impl FnMut(SessionFieldView<'r>)) {
    let read = SessionView::open(record, &DecodeLimits::default())
        .and_then(|mut view| view.for_each_entry(&[""; 0], visit));
    debug_assert!(read.is_ok(), "the same record was read when the key was opened");
}

/// Converts a Redis key's `content` into the changes that store it in a record. The changes remove nothing
/// from the record. If `merges_json` is true, each member of a JSON object is stored separately.
fn key_content_to_changes(content: KeyContent<'_>, merges_json: bool) -> Changes {
    match content {
        KeyContent::Set(members) => build_set_member_changes(members.into_iter().collect(), Vec::new()),
        content => Changes { set_attributes: content.into_attributes(merges_json), ..Changes::default() },
    }
}

/// Returns the changes that turn the stored content into `content`. Unchanged fields are omitted, so that
/// concurrent changes from other regions survive.
fn diff_against_stored_content(
    key: &KeyInTransaction<'_>,
    content: KeyContent<'_>,
    merges_json: bool,
) -> Changes {
    let touched = key.pending_changes.changed_fields_or_members.iter();
    match content {
        _ if !key.pending_changes.is_content_written => Changes::default(),
        content
            if key.pending_changes.is_content_fully_replaced
                || key.stored_state.storage_flags.needs_full_comparison_on_write
                || merges_json =>
        {
            build_changes_to_replace_content(key, Some(content), merges_json)
        }
        // `Shards::plan_writes` adds the changes to a sorted set's members.
        KeyContent::String(_) | KeyContent::SortedSet(_) => key_content_to_changes(content, false),
        KeyContent::Hash(fields) => {
            let mut changes = Changes::default();
            for field in touched {
                match fields.get(&**field) {
                    Some(value) => changes.set_attributes.push(field_to_attribute(field, value)),
                    None => changes.remove_attributes.push(field_to_attribute_name(field)),
                }
            }
            changes
        }
        KeyContent::Set(members) => {
            let (add, remove) = touched.cloned().partition(|member| members.contains(member));
            build_set_member_changes(add, remove)
        }
    }
}

/// Returns the changes that write `content` and remove all other content from the key's record. If a JSON
/// object is stored member by member, members whose values are unchanged are not rewritten.
fn build_changes_to_replace_content(
    key: &KeyInTransaction<'_>,
    content: Option<KeyContent<'_>>,
    merges_json: bool,
) -> Changes {
    let mut attributes = BTreeMap::new();
    let mut members = SetMembers::new();
    if let Some(record) = key.stored_state.encoded_record_if_live {
        for_each_record_entry(record, |entry| match entry {
            SessionFieldView::Attribute(name, value) if name != KEY_NAME_ATTRIBUTE => {
                attributes.insert(name, (value.kind, value.bytes));
            }
            SessionFieldView::Set(REDIS_SET_STORAGE_NAME, present) => members = present.into_iter().collect(),
            _ => {}
        });
    }
    let mut changes = content.map(|content| key_content_to_changes(content, merges_json)).unwrap_or_default();
    // This also removes every new attribute from `attributes`, which leaves only the stored attributes that
    // must be deleted.
    changes.set_attributes.retain(|(name, value)| {
        attributes.remove(&**name) != Some((ValueKind::Json, &value.bytes[..]))
            || value.kind != ValueKind::Json
    });
    changes.remove_attributes = attributes.into_keys().map(Into::into).collect();
    let add = changes.change_sets.pop().map(|change| change.add).unwrap_or_default();
    for member in &add {
        members.remove(member);
    }
    Changes {
        change_sets: build_set_member_changes(add, members.into_iter().collect()).change_sets,
        ..changes
    }
}

fn build_set_member_changes(add: Vec<Bytes>, remove: Vec<Bytes>) -> Changes {
    let change = (!add.is_empty() || !remove.is_empty()).then(|| SetMemberChanges {
        name: REDIS_SET_STORAGE_NAME.into(),
        add,
        remove,
    });
    Changes { change_sets: change.into_iter().collect(), ..Changes::default() }
}
