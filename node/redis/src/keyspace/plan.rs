//! Turns a transaction's changes to a key into one write, or discards them under the key's logout rule.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;
use sojourn_config::AfterDelete;
use sojourn_model::command::{
    Changes, GenerationCause, KeyAction, KeyWrite, NewGeneration, SetChange, TtlChange,
};
use sojourn_model::session::retention::{OPEN_ENDED_MS, RETENTION_MS};
use sojourn_model::session::view::ContentEntry;
use sojourn_model::session::{AuthBlock, DecodeLimits, SessionView, Value, ValueKind};
use sojourn_service::coordinator::check_principal;
use sojourn_service::service::keys::{KEY_NAME_ATTRIBUTE, KeyStatus, SET_FIELD};

use super::content::{Content, SetMembers, field_to_attribute, field_to_attribute_name};
use super::key::TransactionKey;
use super::principal::{principal_in_hash_field, principal_in_value};
use super::read_history::ReadHistory;
use crate::rules::{KeyFamilyCounter, KeyRules};

/// Maps the tags 1, 2 and 3 to logout rules, which decide whether a deleted key can be written again. When a
/// key is created, its record stores the tag of its rule. Tag 0 marks keys that were created before data
/// format 6.
pub(crate) const RULES_BY_TAG: [AfterDelete; 3] =
    [AfterDelete::Always, AfterDelete::IfSeenAbsent, AfterDelete::Never];
/// The maximum space in a record that the markers for removed hash fields and set members may use, in bytes.
/// Above this limit, the next write compacts the record by rewriting it without the markers.
const GARBAGE_BYTES_MAX: usize = 32 << 10;
/// The maximum length of a stored key name, in bytes. A key with a longer name does not appear in `KEYS` and
/// `SCAN`.
const LISTED_NAME_BYTES_MAX: usize = 64 << 10;

/// The side effects to apply after a transaction has committed.
#[derive(Debug, Default)]
pub(crate) struct CommitEffects {
    /// One entry for each stale write that was discarded because its key had been deleted or logged out. The
    /// entry is the rule that applied, for the metrics and the log.
    pub(crate) discarded_by_rule: Vec<AfterDelete>,
    pub(crate) deleted_keys: Vec<Bytes>,
    /// The names of the keys whose TTL was set, with their expiry times in milliseconds since the Unix epoch.
    pub(crate) expiring_keys: Vec<(Bytes, u64)>,
}

/// Converts a transaction's in-memory changes to storage writes. Discards stale writes that would bring back
/// a logged-out session, as each key's logout rule specifies.
pub(crate) struct WritePlanner<'a> {
    pub(crate) rules: &'a KeyRules,
    pub(crate) key_families: &'a Mutex<KeyFamilyCounter>,
    /// The version of each key that this connection last read. The `if_seen_absent` logout rule uses it to
    /// discard a write if the key was deleted after that read.
    pub(crate) read_history: &'a Mutex<ReadHistory>,
    pub(crate) database: u32,
    /// Whether to collect keyspace notifications. They are needed only if some client is subscribed.
    pub(crate) emits_events: bool,
    pub(crate) effects: CommitEffects,
}

impl WritePlanner<'_> {
    /// Returns the storage write for the transaction's changes to `key`, or `None` if there is nothing to
    /// write. If the key's logout rule is `if_seen_absent`, also records what the connection saw of the key,
    /// so that a later stale write can be detected.
    #[inline]
    pub(super) fn plan(&mut self, key: &mut TransactionKey<'_>) -> Option<KeyWrite> {
        let edits = &key.edits;
        if (edits.was_read || edits.is_deleted)
            && self.rules.logout_rule(key.name) == AfterDelete::IfSeenAbsent
        {
            let saw_content = key.stored.exists && !edits.is_deleted;
            self.read_history.lock().record_read(
                self.database,
                key.name,
                saw_content.then_some(key.stored.generation),
            );
        }
        if edits.is_written || edits.is_ttl_set || edits.is_deleted { self.plan_write(key) } else { None }
    }

    fn plan_write(&mut self, key: &mut TransactionKey<'_>) -> Option<KeyWrite> {
        // Deleting an absent key can still need a tombstone, which wins over writes that have not been
        // replicated here yet.
        let leaves_tombstone =
            key.edits.has_deleted_content || key.edits.is_deleted && key.context.may_miss_keys;
        if let Some(rule) = self.discarding_rule(key, leaves_tombstone) {
            self.effects.discarded_by_rule.push(rule);
            if !leaves_tombstone {
                return None;
            }
            // The transaction deleted the key and then wrote it. Discard the write, but keep the delete.
            key.content = None;
        }
        if self.emits_events {
            let name = || Bytes::copy_from_slice(key.name);
            self.effects.deleted_keys.extend(key.edits.emits_del_event.then(name));
            let expiry = key.expires_at_ms.filter(|_| key.edits.is_ttl_set && key.exists());
            self.effects.expiring_keys.extend(expiry.map(|at_ms| (name(), at_ms)));
        }
        let (action, changes, ttl) = match key.content.take() {
            Some(content) => self.plan_content_write(key, content, leaves_tombstone),
            None if leaves_tombstone => {
                // A record in the previous release's format can be deleted only once.
                let can_delete = key.stored.live_record.is_some() || key.stored.status == KeyStatus::Unknown;
                let namespace =
                    (key.stored.is_reusable || can_delete).then(|| key.context.namespace.into())?;
                (
                    KeyAction::Delete { namespace, raises_epoch: key.stored.is_reusable },
                    Changes::default(),
                    TtlChange::Keep,
                )
            }
            None if !key.stored.exists => return None,
            None if key.edits.has_expired => (KeyAction::Change, Changes::default(), TtlChange::Set(0)),
            // The last field or member was removed. Keep the record, so that fields that another region adds
            // concurrently survive.
            None => {
                let ttl = if key.stored.has_ttl { TtlChange::Keep } else { TtlChange::Unpin };
                let changes = Changes {
                    set_auth: login_if_changed(key, Some(String::new())),
                    ..replacement_changes(key, None, false)
                };
                (KeyAction::Change, changes, ttl)
            }
        };
        Some(KeyWrite { action, generation: key.stored.generation, now_ms: key.context.now_ms, changes, ttl })
    }

    /// Checks whether this write is a stale write to a deleted or logged-out key. If so, returns the logout
    /// rule that requires discarding it. Returns `None` if the write is allowed, which a delete always is.
    fn discarding_rule(&self, key: &TransactionKey<'_>, leaves_tombstone: bool) -> Option<AfterDelete> {
        if leaves_tombstone && !key.exists() || sojourn_model::injected_bug!(LateSaveBeginsAnew) {
            return None;
        }
        let is_logged_out = matches!(key.stored.status, KeyStatus::Deleted | KeyStatus::LoggedOut);
        if key.exists()
            && (is_logged_out || leaves_tombstone)
            && self.logout_rule(key.name, key.content()) == AfterDelete::Never
        {
            return Some(AfterDelete::Never);
        }
        if !key.exists() && !key.stored.exists
            || self.rules.logout_rule(key.name) != AfterDelete::IfSeenAbsent
            || sojourn_model::injected_bug!(StaleSaveIsStored)
        {
            return None;
        }
        // The write is stale only if this connection saw the key's content, and the key was deleted or logged
        // out afterward.
        let read_generation = self.read_history.lock().last_read_generation(self.database, key.name)?;
        (is_logged_out || key.stored.generation.was_deleted_since(read_generation))
            .then_some(AfterDelete::IfSeenAbsent)
    }

    fn logout_rule(&self, name: &[u8], content: Option<&Content<'_>>) -> AfterDelete {
        match content {
            Some(Content::String(value)) => self.rules.logout_rule_for_value(name, value),
            _ => self.rules.logout_rule(name),
        }
    }

    /// Plans the write for a key that still has content at the end of the transaction. The write either
    /// updates the stored record, or replaces it with a new generation (a fresh version of the record that
    /// inherits no old content).
    fn plan_content_write(
        &self,
        key: &TransactionKey<'_>,
        content: Content<'_>,
        follows_delete: bool,
    ) -> (KeyAction, Changes, TtlChange) {
        let succession = choose_succession(key, &content, follows_delete);
        let is_collection = !matches!(content, Content::String(_));
        let ttl_ms = key.expires_at_ms.map(|at_ms| {
            // A TTL of exactly `OPEN_ENDED_MS` would mean "no TTL", so add one millisecond in that case.
            let ttl_ms = at_ms.saturating_sub(key.context.now_ms);
            ttl_ms + u64::from(ttl_ms == OPEN_ENDED_MS)
        });
        let principal = self.extract_principal(key, &content, succession.is_some());
        let merges_json = !is_collection && self.rules.merges_json(key.name);
        let (action, mut changes, ttl) = match succession {
            None => {
                let ttl = match ttl_ms {
                    Some(ttl_ms) if key.edits.is_ttl_set => TtlChange::Set(ttl_ms),
                    Some(_) => TtlChange::Keep,
                    None if is_collection => TtlChange::Pin,
                    None => TtlChange::Set(OPEN_ENDED_MS),
                };
                let changes = Changes {
                    set_auth: login_if_changed(key, principal),
                    ..incremental_changes(key, content, merges_json)
                };
                (KeyAction::Change, changes, ttl)
            }
            Some(succession) => {
                let birth = self.plan_new_generation(key, &content, succession, ttl_ms);
                let ttl = if ttl_ms.is_none() && is_collection { TtlChange::Pin } else { TtlChange::Keep };
                // Compaction only rewrites the record, so the key keeps its principal unless the content
                // names one.
                let previous_principal =
                    (succession == GenerationCause::Compaction).then(|| key.stored.principal.to_owned());
                let set_auth = principal
                    .or(previous_principal)
                    .filter(|name| !name.is_empty())
                    .and_then(|name| build_auth_block(key, name));
                (
                    KeyAction::Begin(birth),
                    Changes { set_auth, ..full_content_changes(content, merges_json) },
                    ttl,
                )
            }
        };
        let has_name = succession.is_none() && key.stored.layout.has_key_name;
        if !has_name && key.name.len() <= LISTED_NAME_BYTES_MAX && self.rules.is_listed(key.name) {
            let name = Value { kind: ValueKind::Data, bytes: Bytes::copy_from_slice(key.name) };
            changes.set_attributes.push((KEY_NAME_ATTRIBUTE.into(), name));
        }
        (action, changes, ttl)
    }

    fn plan_new_generation(
        &self,
        key: &TransactionKey<'_>,
        content: &Content<'_>,
        succession: GenerationCause,
        ttl_ms: Option<u64>,
    ) -> NewGeneration {
        let rule = self.logout_rule(key.name, Some(content));
        // This is only a statistic, so skip the key instead of waiting for the lock.
        if rule == AfterDelete::Always
            && !self.rules.has_configured_rule(key.name)
            && let Some(mut families) = self.key_families.try_lock()
        {
            families.record(key.name);
        }
        let inherits_deadline =
            matches!(succession, GenerationCause::Compaction | GenerationCause::SingleUse);
        let deadline_ms = key.stored.absolute_deadline_ms.filter(|_| inherits_deadline);
        let remaining_ms =
            deadline_ms.map_or(u64::MAX, |at_ms| at_ms.saturating_sub(key.context.now_ms).max(1));
        // A hash or set without a TTL is pinned. Its idle timeout applies only once it is empty, and sets how
        // long the record is kept.
        let default_idle_timeout_ms =
            if matches!(content, Content::String(_)) { OPEN_ENDED_MS } else { RETENTION_MS };
        NewGeneration {
            namespace: key.context.namespace.into(),
            succession,
            idle_timeout_ms: ttl_ms.unwrap_or(default_idle_timeout_ms),
            absolute_timeout_ms: remaining_ms.min(key.context.limits.absolute_timeout_ms),
            tag: (1..).zip(RULES_BY_TAG).find(|(_, tagged)| *tagged == rule).map_or(0, |(tag, _)| tag),
        }
    }

    /// Extracts the name of the logged-in user from a session key's content. An empty string means that
    /// nobody is logged in. Returns `None` if the user cannot be determined, or if the write did not change
    /// the field that contains the user name.
    fn extract_principal(
        &self,
        key: &TransactionKey<'_>,
        content: &Content<'_>,
        is_new_generation: bool,
    ) -> Option<String> {
        if !key.edits.is_written && !is_new_generation {
            return None;
        }
        match content {
            Content::String(value) => {
                let path = self.rules.principal_path(key.name, Some(value));
                if path.is_empty() { None } else { principal_in_value(value, path) }
            }
            Content::Hash(fields) => {
                let (field, path) = self.rules.principal_path(key.name, None).split_first()?;
                if !is_new_generation
                    && !key.edits.is_replaced
                    && !key.edits.changed_names.contains(field.as_bytes())
                {
                    return None;
                }
                fields
                    .get(field.as_bytes())
                    .map_or(Some(String::new()), |value| principal_in_hash_field(value, path))
            }
            Content::Set(_) => None,
        }
    }
}

/// Returns why this write must start a new generation, which replaces the key's whole record. For example,
/// the key may be new or need compaction. Returns `None` if the write can update the existing record.
fn choose_succession(
    key: &TransactionKey<'_>,
    content: &Content<'_>,
    follows_delete: bool,
) -> Option<GenerationCause> {
    let stored = &key.stored;
    match stored.live_record {
        Some(_) if !stored.is_reusable => None,
        None if !stored.is_reusable => Some(GenerationCause::SingleUse),
        _ if follows_delete || stored.status == KeyStatus::LoggedOut => Some(GenerationCause::Delete),
        None => Some(GenerationCause::Recreation),
        Some(record) => {
            // Removed fields leave markers that other regions need, and so does replacing large content.
            // Compact the record once the markers take too much space.
            let is_string = matches!(content, Content::String(_));
            if record.len() <= GARBAGE_BYTES_MAX
                || !key.edits.is_written
                || is_string && !has_excess_markers(key, record)
            {
                return None;
            }
            let live_bytes = content.size_bytes() + content.overhead_bytes() + key.name.len();
            let has_garbage = is_string
                || key.edits.is_replaced
                || record.len() > live_bytes + GARBAGE_BYTES_MAX + changed_field_bytes(key, record);
            has_garbage.then_some(GenerationCause::Compaction)
        }
    }
}

/// Returns whether a string key's record needs compaction, because the markers for removed JSON members or
/// hash fields take more than `REMOVAL_MARKER_BYTES_MAX` bytes.
fn has_excess_markers(key: &TransactionKey<'_>, record: &Bytes) -> bool {
    (key.stored.layout.needs_full_diff || key.edits.is_replaced)
        && record.len() > sum_attribute_bytes(record, |_| true) + GARBAGE_BYTES_MAX
}

/// Returns the stored size of the hash fields that this write overwrites or removes, in bytes. The compaction
/// check needs this size so that it does not mistake those fields for wasted space.
fn changed_field_bytes(key: &TransactionKey<'_>, record: &Bytes) -> usize {
    sum_attribute_bytes(record, |name| key.edits.changed_names.contains(name.as_bytes()))
}

fn sum_attribute_bytes(record: &Bytes, is_included: impl Fn(&str) -> bool) -> usize {
    let mut bytes = 0;
    for_each_entry(record, |entry| match entry {
        ContentEntry::Attribute(name, value) if is_included(name) => bytes += name.len() + value.bytes.len(),
        _ => {}
    });
    bytes
}

fn for_each_entry<'r>(record: &'r Bytes, visit: impl FnMut(ContentEntry<'r>)) {
    let read = SessionView::open(record, &DecodeLimits::default())
        .and_then(|mut view| view.for_each_entry(&[""; 0], visit));
    debug_assert!(read.is_ok(), "the same record was read when the key was opened");
}

/// Returns the changes that write all of `content`, without removing anything from the record.
fn full_content_changes(content: Content<'_>, merges_json: bool) -> Changes {
    match content {
        Content::Set(members) => set_member_changes(members.into_iter().collect(), Vec::new()),
        content => Changes { set_attributes: content.into_attributes(merges_json), ..Changes::default() },
    }
}

/// Returns the changes that turn the stored content into `content`. Unchanged fields are omitted, so that
/// concurrent changes from other regions survive.
fn incremental_changes(key: &TransactionKey<'_>, content: Content<'_>, merges_json: bool) -> Changes {
    let touched = key.edits.changed_names.iter();
    match content {
        _ if !key.edits.is_written => Changes::default(),
        content if key.edits.is_replaced || key.stored.layout.needs_full_diff || merges_json => {
            replacement_changes(key, Some(content), merges_json)
        }
        Content::String(_) => full_content_changes(content, false),
        Content::Hash(fields) => {
            let mut changes = Changes::default();
            for field in touched {
                match fields.get(&**field) {
                    Some(value) => changes.set_attributes.push(field_to_attribute(field, value)),
                    None => changes.remove_attributes.push(field_to_attribute_name(field)),
                }
            }
            changes
        }
        Content::Set(members) => {
            let (add, remove) = touched.cloned().partition(|member| members.contains(member));
            set_member_changes(add, remove)
        }
    }
}

/// Returns the changes that replace all of the record's content. JSON members whose values are unchanged are
/// omitted.
fn replacement_changes(key: &TransactionKey<'_>, content: Option<Content<'_>>, merges_json: bool) -> Changes {
    let mut attributes = BTreeMap::new();
    let mut members = SetMembers::new();
    if let Some(record) = key.stored.live_record {
        for_each_entry(record, |entry| match entry {
            ContentEntry::Attribute(name, value) if name != KEY_NAME_ATTRIBUTE => {
                attributes.insert(name, (value.kind, value.bytes));
            }
            ContentEntry::Set(SET_FIELD, present) => members = present.into_iter().collect(),
            _ => {}
        });
    }
    let mut changes = content.map(|content| full_content_changes(content, merges_json)).unwrap_or_default();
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
    Changes { change_sets: set_member_changes(add, members.into_iter().collect()).change_sets, ..changes }
}

fn set_member_changes(add: Vec<Bytes>, remove: Vec<Bytes>) -> Changes {
    let change =
        (!add.is_empty() || !remove.is_empty()).then(|| SetChange { name: SET_FIELD.into(), add, remove });
    Changes { change_sets: change.into_iter().collect(), ..Changes::default() }
}

/// Returns the new authentication state to write, or `None` if `principal` is missing, invalid, or the same
/// user that the record already stores.
fn login_if_changed(key: &TransactionKey<'_>, principal: Option<String>) -> Option<AuthBlock> {
    build_auth_block(key, principal.filter(|name| name != key.stored.principal)?)
}

/// Builds a session's authentication state for the user `principal`. An empty name means that nobody is
/// logged in. Returns `None` if the name is not a valid principal name.
fn build_auth_block(key: &TransactionKey<'_>, principal: String) -> Option<AuthBlock> {
    (principal.is_empty() || check_principal(&principal).is_ok()).then(|| AuthBlock {
        level: u32::from(!principal.is_empty()),
        principal: principal.into(),
        auth_time_ms: key.context.now_ms,
        ..AuthBlock::default()
    })
}
