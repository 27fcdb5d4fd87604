//! PURE. Turns what a transaction did to a key into one write, or discards it by the key's logout rule.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;
use sojourn_config::AfterDelete;
use sojourn_model::command::{Changes, KeyAction, KeyBirth, KeyWrite, SetChange, Succession, TtlChange};
use sojourn_model::session::retention::{OPEN_ENDED_MS, RETENTION_MS};
use sojourn_model::session::view::Entry;
use sojourn_model::session::{AuthBlock, DecodeLimits, SessionView, Value, ValueKind};
use sojourn_service::coordinator::check_principal;
use sojourn_service::service::keys::{KEY, KeyStatus, SET};

use super::content::{Content, Members, attribute, name_of};
use super::key::Key;
use super::principal::{name_in, name_in_field};
use super::reads::Reads;
use crate::rules::{Families, Rules};

/// The logout rule that the tag of a generation stands for, from tag 1. Tag 0 marks keys stored before format 6.
pub(crate) const RULES_BY_TAG: [AfterDelete; 3] =
    [AfterDelete::Always, AfterDelete::IfSeenAbsent, AfterDelete::Never];
/// A record starts over once the markers of removed fields and members take more than this.
const GARBAGE_BYTES_MAX: usize = 32 << 10;
/// A longer name is not stored, so the key cannot be listed.
const LISTED_NAME_BYTES_MAX: usize = 64 << 10;

/// What has to be reported once the writes of a transaction are committed.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    pub(crate) discarded: Vec<AfterDelete>,
    pub(crate) deleted: Vec<Bytes>,
    /// With the time, in milliseconds since the Unix epoch.
    pub(crate) expiring: Vec<(Bytes, u64)>,
}

/// Plans the writes of one run of a transaction.
pub(crate) struct Planner<'a> {
    pub(crate) rules: &'a Rules,
    pub(crate) families: &'a Mutex<Families>,
    /// Of this connection only.
    pub(crate) reads: &'a Mutex<Reads>,
    pub(crate) database: u32,
    /// Whether anybody subscribes to key events.
    pub(crate) emits_events: bool,
    pub(crate) effects: Effects,
}

impl Planner<'_> {
    #[inline]
    pub(super) fn plan(&mut self, key: &mut Key<'_>) -> Option<KeyWrite> {
        let edits = &key.edits;
        if (edits.was_read || edits.is_deleted)
            && self.rules.logout_rule(key.name) == AfterDelete::IfSeenAbsent
        {
            let is_seen = key.stored.exists && !edits.is_deleted;
            self.reads.lock().note(self.database, key.name, is_seen.then_some(key.stored.generation));
        }
        if edits.is_written || edits.is_ttl_set || edits.is_deleted { self.plan_write(key) } else { None }
    }

    fn plan_write(&mut self, key: &mut Key<'_>) -> Option<KeyWrite> {
        // A delete of an absent key still has to beat writes that have not arrived yet.
        let leaves_tombstone =
            key.edits.has_deleted_content || key.edits.is_deleted && key.context.may_miss_keys;
        if let Some(rule) = self.discarding_rule(key, leaves_tombstone) {
            self.effects.discarded.push(rule);
            if !leaves_tombstone {
                return None;
            }
            key.content = None;
        }
        if self.emits_events {
            let name = || Bytes::copy_from_slice(key.name);
            self.effects.deleted.extend(key.edits.emits_del.then(name));
            let expiry = key.expires_at_ms.filter(|_| key.edits.is_ttl_set && key.exists());
            self.effects.expiring.extend(expiry.map(|at_ms| (name(), at_ms)));
        }
        let (action, changes, ttl) = match key.content.take() {
            Some(content) => self.store(key, content, leaves_tombstone),
            None if leaves_tombstone => {
                // A record that the last release must read can only be ended once.
                let can_end = key.stored.live_record.is_some() || key.stored.status == KeyStatus::Unknown;
                let namespace = (key.stored.is_reusable || can_end).then(|| key.context.namespace.into())?;
                (
                    KeyAction::Delete { namespace, raises_epoch: key.stored.is_reusable },
                    Changes::default(),
                    TtlChange::Keep,
                )
            }
            None if !key.stored.exists => return None,
            None if key.edits.has_expired => (KeyAction::Change, Changes::default(), TtlChange::Set(0)),
            // The record stays, so that fields that another region adds concurrently survive.
            None => {
                let ttl = if key.stored.has_ttl { TtlChange::Keep } else { TtlChange::Unpin };
                let changes =
                    Changes { set_auth: login(key, Some(String::new())), ..replacement(key, None, false) };
                (KeyAction::Change, changes, ttl)
            }
        };
        Some(KeyWrite { action, generation: key.stored.generation, now_ms: key.context.now_ms, changes, ttl })
    }

    /// The rule by which a write is discarded. A delete never is.
    fn discarding_rule(&self, key: &Key<'_>, leaves_tombstone: bool) -> Option<AfterDelete> {
        if leaves_tombstone && !key.exists() || sojourn_model::injected_bug!(LateSaveBeginsAnew) {
            return None;
        }
        let is_logged_out = matches!(key.stored.status, KeyStatus::Deleted | KeyStatus::LoggedOut);
        if key.exists()
            && (is_logged_out || leaves_tombstone)
            && self.rule(key.name, key.content()) == AfterDelete::Never
        {
            return Some(AfterDelete::Never);
        }
        if !key.exists() && !key.stored.exists
            || self.rules.logout_rule(key.name) != AfterDelete::IfSeenAbsent
            || sojourn_model::injected_bug!(StaleSaveIsStored)
        {
            return None;
        }
        let read = self.reads.lock().last(self.database, key.name)?;
        (is_logged_out || key.stored.generation.was_deleted_since(read)).then_some(AfterDelete::IfSeenAbsent)
    }

    fn rule(&self, name: &[u8], content: Option<&Content<'_>>) -> AfterDelete {
        match content {
            Some(Content::String(value)) => self.rules.logout_rule_for(name, value),
            _ => self.rules.logout_rule(name),
        }
    }

    fn store(
        &self,
        key: &Key<'_>,
        content: Content<'_>,
        follows_delete: bool,
    ) -> (KeyAction, Changes, TtlChange) {
        let succession = succession(key, &content, follows_delete);
        let is_collection = !matches!(content, Content::String(_));
        let ttl_ms = key.expires_at_ms.map(|at_ms| {
            // That exact value means "no TTL".
            let ttl_ms = at_ms.saturating_sub(key.context.now_ms);
            ttl_ms + u64::from(ttl_ms == OPEN_ENDED_MS)
        });
        let principal = self.principal(key, &content, succession.is_some());
        let merges_json = !is_collection && self.rules.merges_json(key.name);
        let (action, mut changes, ttl) = match succession {
            None => {
                let ttl = match ttl_ms {
                    Some(ttl_ms) if key.edits.is_ttl_set => TtlChange::Set(ttl_ms),
                    Some(_) => TtlChange::Keep,
                    None if is_collection => TtlChange::Pin,
                    None => TtlChange::Set(OPEN_ENDED_MS),
                };
                let changes =
                    Changes { set_auth: login(key, principal), ..difference(key, content, merges_json) };
                (KeyAction::Change, changes, ttl)
            }
            Some(succession) => {
                let birth = self.birth(key, &content, succession, ttl_ms);
                let ttl = if ttl_ms.is_none() && is_collection { TtlChange::Pin } else { TtlChange::Keep };
                let kept = (succession == Succession::Compaction).then(|| key.stored.principal.to_owned());
                let set_auth =
                    principal.or(kept).filter(|name| !name.is_empty()).and_then(|name| auth(key, name));
                (KeyAction::Begin(birth), Changes { set_auth, ..whole(content, merges_json) }, ttl)
            }
        };
        let has_name = succession.is_none() && key.stored.layout.has_name;
        if !has_name && key.name.len() <= LISTED_NAME_BYTES_MAX && self.rules.is_listed(key.name) {
            let name = Value { kind: ValueKind::Data, bytes: Bytes::copy_from_slice(key.name) };
            changes.set_attributes.push((KEY.into(), name));
        }
        (action, changes, ttl)
    }

    fn birth(
        &self,
        key: &Key<'_>,
        content: &Content<'_>,
        succession: Succession,
        ttl_ms: Option<u64>,
    ) -> KeyBirth {
        let rule = self.rule(key.name, Some(content));
        // A statistic: under contention a key is not counted rather than delayed.
        if rule == AfterDelete::Always
            && !self.rules.has_configured_rule(key.name)
            && let Some(mut families) = self.families.try_lock()
        {
            families.record(key.name);
        }
        let inherits_deadline = matches!(succession, Succession::Compaction | Succession::SingleUse);
        let deadline_ms = key.stored.absolute_deadline_ms.filter(|_| inherits_deadline);
        let left_ms = deadline_ms.map_or(u64::MAX, |at_ms| at_ms.saturating_sub(key.context.now_ms).max(1));
        // A hash or set without a TTL is pinned. This is how long its record stays once it is empty.
        let untimed_ms = if matches!(content, Content::String(_)) { OPEN_ENDED_MS } else { RETENTION_MS };
        KeyBirth {
            namespace: key.context.namespace.into(),
            succession,
            idle_timeout_ms: ttl_ms.unwrap_or(untimed_ms),
            absolute_timeout_ms: left_ms.min(key.context.limits.absolute_timeout_ms),
            tag: (1..).zip(RULES_BY_TAG).find(|(_, tagged)| *tagged == rule).map_or(0, |(tag, _)| tag),
        }
    }

    /// The user that the content names, which is empty for nobody. `None` if it does not tell, or has not changed there.
    fn principal(&self, key: &Key<'_>, content: &Content<'_>, is_new: bool) -> Option<String> {
        if !key.edits.is_written && !is_new {
            return None;
        }
        match content {
            Content::String(value) => {
                let path = self.rules.principal_path(key.name, Some(value));
                if path.is_empty() { None } else { name_in(value, path) }
            }
            Content::Hash(fields) => {
                let (field, path) = self.rules.principal_path(key.name, None).split_first()?;
                if !is_new && !key.edits.is_replaced && !key.edits.touched.contains(field.as_bytes()) {
                    return None;
                }
                fields.get(field.as_bytes()).map_or(Some(String::new()), |value| name_in_field(value, path))
            }
            Content::Set(_) => None,
        }
    }
}

/// How the write starts a generation. `None`: it changes the stored one.
fn succession(key: &Key<'_>, content: &Content<'_>, follows_delete: bool) -> Option<Succession> {
    let stored = &key.stored;
    match stored.live_record {
        Some(_) if !stored.is_reusable => None,
        None if !stored.is_reusable => Some(Succession::SingleUse),
        _ if follows_delete || stored.status == KeyStatus::LoggedOut => Some(Succession::Delete),
        None => Some(Succession::Recreation),
        Some(record) => {
            // Removed fields leave markers, which other regions need. A write that replaces large content leaves them too.
            let is_string = matches!(content, Content::String(_));
            if record.len() <= GARBAGE_BYTES_MAX
                || !key.edits.is_written
                || is_string && !has_markers(key, record)
            {
                return None;
            }
            let needed = content.bytes() + content.overhead_bytes() + key.name.len();
            let has_garbage = is_string
                || key.edits.is_replaced
                || record.len() > needed + GARBAGE_BYTES_MAX + removed_bytes(key, record);
            has_garbage.then_some(Succession::Compaction)
        }
    }
}

/// Whether the record of what is now a string has too many markers of removed members or fields.
fn has_markers(key: &Key<'_>, record: &Bytes) -> bool {
    (key.stored.layout.is_mixed || key.edits.is_replaced)
        && record.len() > stored_bytes(record, |_| true) + GARBAGE_BYTES_MAX
}

/// The stored size of the fields that this write overwrites or removes. They are no garbage yet.
fn removed_bytes(key: &Key<'_>, record: &Bytes) -> usize {
    stored_bytes(record, |name| key.edits.touched.contains(name.as_bytes()))
}

fn stored_bytes(record: &Bytes, counts: impl Fn(&str) -> bool) -> usize {
    let mut bytes = 0;
    each_entry(record, |entry| match entry {
        Entry::Attribute(name, value) if counts(name) => bytes += name.len() + value.bytes.len(),
        _ => {}
    });
    bytes
}

fn each_entry<'r>(record: &'r Bytes, found: impl FnMut(Entry<'r>)) {
    let read = SessionView::open(record, &DecodeLimits::default())
        .and_then(|mut view| view.entries(&[""; 0], found));
    debug_assert!(read.is_ok(), "the same record was read when the key was opened");
}

/// The changes that store content in a new generation.
fn whole(content: Content<'_>, merges_json: bool) -> Changes {
    match content {
        Content::Set(members) => set_changes(members.into_iter().collect(), Vec::new()),
        content => Changes { set_attributes: content.into_attributes(merges_json), ..Changes::default() },
    }
}

/// The changes from the stored content to the new one. Untouched fields stay out, so other regions may change them.
fn difference(key: &Key<'_>, content: Content<'_>, merges_json: bool) -> Changes {
    let touched = key.edits.touched.iter();
    match content {
        _ if !key.edits.is_written => Changes::default(),
        content if key.edits.is_replaced || key.stored.layout.is_mixed || merges_json => {
            replacement(key, Some(content), merges_json)
        }
        Content::String(_) => whole(content, false),
        Content::Hash(fields) => {
            let mut changes = Changes::default();
            for field in touched {
                match fields.get(&**field) {
                    Some(value) => changes.set_attributes.push(attribute(field, value)),
                    None => changes.remove_attributes.push(name_of(field)),
                }
            }
            changes
        }
        Content::Set(members) => {
            let (add, remove) = touched.cloned().partition(|member| members.contains(member));
            set_changes(add, remove)
        }
    }
}

/// The changes that replace everything in the record. Of a JSON object, members that equal the stored ones stay out.
fn replacement(key: &Key<'_>, content: Option<Content<'_>>, merges_json: bool) -> Changes {
    let mut attributes = BTreeMap::new();
    let mut members = Members::new();
    if let Some(record) = key.stored.live_record {
        each_entry(record, |entry| match entry {
            Entry::Attribute(name, value) if name != KEY => {
                attributes.insert(name, (value.kind, value.bytes));
            }
            Entry::Set(SET, present) => members = present.into_iter().collect(),
            _ => {}
        });
    }
    let mut changes = content.map(|content| whole(content, merges_json)).unwrap_or_default();
    changes.set_attributes.retain(|(name, value)| {
        attributes.remove(&**name) != Some((ValueKind::Json, &value.bytes[..]))
            || value.kind != ValueKind::Json
    });
    changes.remove_attributes = attributes.into_keys().map(Into::into).collect();
    let add = changes.change_sets.pop().map(|change| change.add).unwrap_or_default();
    for member in &add {
        members.remove(member);
    }
    Changes { change_sets: set_changes(add, members.into_iter().collect()).change_sets, ..changes }
}

fn set_changes(add: Vec<Bytes>, remove: Vec<Bytes>) -> Changes {
    let change = (!add.is_empty() || !remove.is_empty()).then(|| SetChange { name: SET.into(), add, remove });
    Changes { change_sets: change.into_iter().collect(), ..Changes::default() }
}

/// The login of a change, if the content names another user than the record.
fn login(key: &Key<'_>, principal: Option<String>) -> Option<AuthBlock> {
    auth(key, principal.filter(|name| name != key.stored.principal)?)
}

fn auth(key: &Key<'_>, principal: String) -> Option<AuthBlock> {
    (principal.is_empty() || check_principal(&principal).is_ok()).then(|| AuthBlock {
        level: u32::from(!principal.is_empty()),
        principal: principal.into(),
        auth_time_ms: key.context.now_ms,
        ..AuthBlock::default()
    })
}
