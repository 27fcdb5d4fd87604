//! The state of one key during a transaction: its content, its TTL, and the changes that commands have made.
//!
//! Each mutating method checks the limits first, so a failed command changes nothing.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::session::{AuthState, DecodeLimits, Key, RedisKeyGeneration, SessionView};
use sojourn_service::service::keys::{KeyRequestContext, RedisKeyStatus, RedisKeyView};

use super::content::{
    HashFields, KeyContent, KeyStorageFlags, ScoredMembers, SetMembers, stored_field_name_len,
};
use super::shards::CollectionKind;
use super::spring;
use super::user::is_anonymous_spring_session;
use crate::error::{CommandResult, WRONG_TYPE_ERROR, fail_with_reply};

/// The state of one Redis key during a transaction, including the changes that have not been committed yet.
pub(crate) struct KeyInTransaction<'r> {
    pub(super) name: &'r [u8],
    pub(super) request_context: &'r KeyRequestContext<'r>,
    pub(super) stored_state: StoredKeyState<'r>,
    pub(super) content: Option<KeyContent<'r>>,
    /// The time at which the key's TTL expires, in milliseconds since the Unix epoch. `None` if the key has
    /// no TTL.
    pub(super) expires_at_ms: Option<u64>,
    pub(super) pending_changes: PendingKeyChanges,
}

/// The state of a key at the start of the transaction.
pub(super) struct StoredKeyState<'r> {
    pub(super) status: RedisKeyStatus,
    pub(super) generation: RedisKeyGeneration,
    /// Whether the same storage record can be reused if the key is created again after a delete or an expiry.
    /// `false` for the numbered records of data format 5.
    pub(super) can_recreate_key_in_same_record: bool,
    /// The Redis key's encoded record, or `None` if the key is absent, for example because it has expired or
    /// was deleted. A hash or set whose last element was removed can still have a record, with no content.
    pub(super) encoded_record_if_live: Option<&'r Bytes>,
    pub(super) has_content: bool,
    pub(super) is_logged_out_spring_session: bool,
    pub(super) record_key: Key,
    pub(super) has_ttl: bool,
    pub(super) storage_flags: KeyStorageFlags,
    pub(super) principal: &'r str,
    /// The time at which the key expires even if its TTL is extended, in milliseconds since the Unix epoch.
    pub(super) absolute_deadline_ms: Option<u64>,
}

#[derive(Default)]
pub(super) struct PendingKeyChanges {
    /// Whether a read command used the key before any command of this transaction wrote it.
    pub(super) was_read_before_write: bool,
    pub(super) is_content_written: bool,
    /// Whether the stored content was replaced as a whole, for example by a delete, a rename or a change of
    /// type.
    pub(super) is_content_fully_replaced: bool,
    /// Whether the stored members are gone without having been removed one by one.
    pub(super) drops_stored_members: bool,
    /// The names of the hash fields or set members that were written or removed.
    pub(super) changed_fields_or_members: BTreeSet<Bytes>,
    pub(super) is_ttl_changed: bool,
    /// Whether the transaction expired the key by setting its expiry time in the past. This is tracked
    /// separately from a delete, because only a delete counts as a session logout, which can block later
    /// writes to the key.
    pub(super) is_expiry_set_in_past: bool,
    pub(super) is_deleted: bool,
    /// Whether the key had content when it was deleted.
    pub(super) existed_when_deleted: bool,
    /// Whether subscribers should receive a `del` event for the key.
    pub(super) emits_del_event: bool,
    /// Whether the content comes from another Redis server, where its login may be of any age.
    pub(super) is_imported: bool,
    /// Whether `INCR` or `SET NX` has written the key.
    pub(super) is_counter_or_lock: bool,
    /// The latest addition of this session to a principal index, from which the next two fields follow.
    pub(super) index_listing: Option<Box<IndexListing>>,
    /// Whether Spring lists this session in a principal index.
    pub(super) is_indexed: bool,
    /// The user of that index, unless a rule says where the user is.
    pub(super) indexed_user: Option<String>,
    /// Whether a command has removed a Spring session's user, so that the index of the stored login no longer counts.
    pub(super) has_user_left: bool,
    /// Whether the content may name the wrong user, and Spring will name the right one in its index.
    pub(super) awaits_index: bool,
    /// The login of the key that `RENAME` has moved here, whose user the content may not show.
    pub(super) login_before_rename: Option<Box<AuthState>>,
    /// Whether the content marks a session as logged out, so that no logout rule discards it.
    pub(super) completes_logout: bool,
}

/// Records that a transaction has added a session to a user's index.
pub(super) struct IndexListing {
    /// Empty if a later command has removed the user from the session.
    pub(super) user: String,
    pub(super) is_imported: bool,
}

impl<'r> KeyInTransaction<'r> {
    #[inline(always)]
    pub(super) fn new_absent(name: &'r [u8], request_context: &'r KeyRequestContext<'r>) -> Self {
        let stored_state = StoredKeyState {
            status: RedisKeyStatus::NoRecord,
            generation: RedisKeyGeneration::NONE,
            can_recreate_key_in_same_record: true,
            encoded_record_if_live: None,
            has_content: false,
            is_logged_out_spring_session: false,
            record_key: Key([0; 16]),
            has_ttl: false,
            storage_flags: KeyStorageFlags::default(),
            principal: "",
            absolute_deadline_ms: None,
        };
        Self {
            name,
            request_context,
            stored_state,
            content: None,
            expires_at_ms: None,
            pending_changes: PendingKeyChanges::default(),
        }
    }

    /// Loads the key's stored content, TTL and status from `key_view`. The key must have just been created by
    /// [`Self::new_absent`].
    #[inline]
    pub(crate) fn load_stored_state<'o: 'r>(&mut self, key_view: &mut RedisKeyView<'o>) -> CommandResult<()> {
        self.stored_state.status = key_view.status;
        self.stored_state.generation = key_view.redis_key_generation;
        self.stored_state.can_recreate_key_in_same_record = key_view.can_recreate_key_in_same_record;
        self.stored_state.record_key = key_view.record_key;
        if let Some(live) = &mut key_view.live_key {
            (self.content, self.stored_state.storage_flags) =
                KeyContent::from_record(&mut live.record_view).map_err(Failure::from)?;
            self.stored_state.encoded_record_if_live = Some(live.record_view.record());
            self.stored_state.has_content = self.content.is_some();
            if let Some(content) = &self.content {
                self.stored_state.is_logged_out_spring_session =
                    spring::is_logged_out_session(self.name, content);
                // Any members have lost to a concurrent write of another type.
                self.pending_changes.drops_stored_members = content.collection_kind().is_none();
            }
            self.stored_state.principal = live.principal;
            self.stored_state.absolute_deadline_ms = live.absolute_deadline_ms();
            self.expires_at_ms = live.expires_at_ms();
            self.stored_state.has_ttl = self.expires_at_ms.is_some();
        }
        Ok(())
    }

    /// Records that a command read the key's stored value, which is later used to detect stale writes. Does
    /// nothing if the transaction has already written the key, because the command then read the
    /// transaction's own value.
    pub(crate) fn mark_as_read(&mut self) {
        self.pending_changes.was_read_before_write |= !self.pending_changes.is_content_written;
    }

    pub(crate) fn mark_as_counter_or_lock(&mut self) {
        self.pending_changes.is_counter_or_lock = true;
    }

    pub(crate) fn content(&self) -> Option<&KeyContent<'r>> {
        self.content.as_ref()
    }

    /// Returns the key's status at the start of the transaction.
    pub(crate) fn stored_status(&self) -> RedisKeyStatus {
        self.stored_state.status
    }

    /// Returns the key's generation at the start of the transaction.
    pub(crate) fn stored_generation(&self) -> RedisKeyGeneration {
        self.stored_state.generation
    }

    /// Returns when the key's current generation was created, unless the key was absent.
    pub(crate) fn created_at_ms(&self) -> Option<u64> {
        let view = SessionView::open(self.stored_state.encoded_record_if_live?, &DecodeLimits::default());
        Some(view.ok()?.created().wall_ms())
    }

    pub(super) fn stored_login(&self) -> Option<AuthState> {
        let view = SessionView::open(self.stored_state.encoded_record_if_live?, &DecodeLimits::default());
        view.ok()?.into_auth_state().ok()?
    }

    /// Decodes the content at the start of the transaction.
    pub(super) fn stored_content(&self) -> Option<KeyContent<'r>> {
        let view = SessionView::open(self.stored_state.encoded_record_if_live?, &DecodeLimits::default());
        KeyContent::from_record(&mut view.ok()?).ok()?.0
    }

    pub(crate) fn exists(&self) -> bool {
        self.content.is_some()
    }

    pub(crate) fn as_string(&self) -> CommandResult<Option<&[u8]>> {
        match &self.content {
            None => Ok(None),
            Some(KeyContent::String(value)) => Ok(Some(value)),
            Some(_) => fail_with_reply(WRONG_TYPE_ERROR),
        }
    }

    pub(crate) fn as_hash(&self) -> CommandResult<Option<&HashFields<'r>>> {
        match &self.content {
            None => Ok(None),
            Some(KeyContent::Hash(fields)) => Ok(Some(fields)),
            Some(_) => fail_with_reply(WRONG_TYPE_ERROR),
        }
    }

    pub(crate) fn as_set(&self) -> CommandResult<Option<&SetMembers>> {
        match &self.content {
            None => Ok(None),
            Some(KeyContent::Set(members)) => Ok(Some(members)),
            Some(_) => fail_with_reply(WRONG_TYPE_ERROR),
        }
    }

    pub(crate) fn as_sorted_set(&self) -> CommandResult<Option<&ScoredMembers>> {
        match &self.content {
            None => Ok(None),
            Some(KeyContent::SortedSet(members)) => Ok(Some(members)),
            Some(_) => fail_with_reply(WRONG_TYPE_ERROR),
        }
    }

    /// Returns when an existing key expires, in milliseconds since the Unix epoch. It expires when its TTL,
    /// its maximum lifetime or its namespace's timeout runs out, whichever comes first.
    pub(crate) fn effective_expiry_ms(&self) -> Option<u64> {
        let is_same_generation =
            self.stored_state.encoded_record_if_live.is_some() && !self.pending_changes.is_deleted;
        let by_policy = match self.stored_state.status {
            RedisKeyStatus::Live { policy_expires_at_ms } if !self.pending_changes.is_ttl_changed => {
                policy_expires_at_ms
            }
            _ => None,
        };
        let absolute = self.stored_state.absolute_deadline_ms.filter(|_| is_same_generation);
        [self.expires_at_ms, by_policy, absolute].into_iter().flatten().min()
    }

    /// Sets the key's expiry time, or removes its TTL if `at_ms` is `None`. If the namespace has a maximum
    /// TTL, the expiry is capped at that TTL, even if `at_ms` is `None`. A time in the past expires the key
    /// immediately.
    pub(crate) fn set_expiry(&mut self, at_ms: Option<u64>) {
        let KeyRequestContext { now_ms, limits, .. } = self.request_context;
        let latest_ms = limits.ttl_ms_max.map(|ttl_ms| now_ms.saturating_add(ttl_ms));
        self.expires_at_ms = at_ms.into_iter().chain(latest_ms).min();
        self.pending_changes.is_ttl_changed = true;
        if self.expires_at_ms.is_some_and(|at_ms| at_ms <= *now_ms) {
            self.take_content();
            self.pending_changes.is_expiry_set_in_past = true;
        }
    }

    pub(crate) fn check_string_size(&self, bytes: usize) -> CommandResult<()> {
        let limits = &self.request_context.limits;
        check_size_limit("a string", bytes, limits.value_bytes_max.min(limits.content_bytes_max), "bytes")
    }

    /// Replaces the key's content with a string. An existing key keeps its TTL.
    pub(crate) fn set_string(&mut self, value: Vec<u8>) -> CommandResult<()> {
        self.check_string_size(value.len())?;
        self.pending_changes.is_content_fully_replaced |=
            !matches!(self.content, Some(KeyContent::String(_)));
        self.prepare_for_content_write();
        self.content = Some(KeyContent::String(Cow::Owned(value)));
        Ok(())
    }

    /// Sets hash fields, and returns the number of fields that did not exist before.
    pub(crate) fn set_hash_fields(&mut self, pairs: BTreeMap<&[u8], &[u8]>) -> CommandResult<usize> {
        let limits = self.request_context.limits;
        let fields = self.as_hash()?;
        let old_bytes = self.content.as_ref().map_or(0, KeyContent::size_bytes);
        let mut bytes = old_bytes;
        let mut added = 0;
        for (field, value) in &pairs {
            check_size_limit("a hash field value", value.len(), limits.value_bytes_max, "bytes")?;
            let old = fields.and_then(|fields| fields.get(*field));
            bytes = bytes + value.len() + old.map_or(stored_field_name_len(field), |_| 0)
                - old.map_or(0, |old| old.len());
            added += usize::from(old.is_none());
        }
        // The limit may have been lowered, which must not stop a logout.
        if bytes > old_bytes
            || !pairs.iter().any(|(field, value)| spring::is_logout_field(self.name, field, value))
        {
            check_size_limit("a hash", bytes, limits.content_bytes_max, "bytes")?;
        }
        // Only new fields are checked against the limit, so existing fields can still be updated in a hash
        // that exceeds it.
        if added > 0 {
            check_size_limit(
                "a hash",
                fields.map_or(0, HashFields::len) + added,
                limits.hash_fields_max,
                "fields",
            )?;
        }
        self.prepare_for_content_write();
        self.pending_changes
            .changed_fields_or_members
            .extend(pairs.keys().map(|field| Bytes::copy_from_slice(field)));
        let writes_user = pairs.keys().any(|field| spring::is_user_field(field));
        if let KeyContent::Hash(fields) = self.content.get_or_insert(KeyContent::Hash(HashFields::new())) {
            fields.extend(
                pairs.into_iter().map(|(field, value)| (field.to_vec().into(), value.to_vec().into())),
            );
        }
        if writes_user {
            self.end_indexed_login_if_anonymous();
        }
        Ok(added)
    }

    /// Call this after a change to a field that names a Spring session's user. An index outranks another name in the
    /// content, but not a later removal of the user.
    fn end_indexed_login_if_anonymous(&mut self) {
        if self.content.as_ref().is_none_or(is_anonymous_spring_session) {
            self.pending_changes.has_user_left = true;
            if let Some(listing) = &mut self.pending_changes.index_listing {
                listing.user.clear();
            }
        }
    }

    /// Removes hash fields or set members, and returns the number removed. The key ceases to exist when its
    /// last entry is removed.
    pub(crate) fn remove_fields_or_members(&mut self, names: &[&[u8]]) -> usize {
        let mut removed = 0;
        let mut removes_user = false;
        for name in names {
            let (was_present, is_empty) = match &mut self.content {
                Some(KeyContent::Hash(fields)) => (fields.remove(*name).is_some(), fields.is_empty()),
                Some(KeyContent::Set(members)) => (members.remove(*name), members.is_empty()),
                Some(KeyContent::SortedSet(members)) => (members.remove(*name).is_some(), members.is_empty()),
                _ => break,
            };
            if was_present {
                removed += 1;
                removes_user |= is_empty || spring::is_user_field(name);
                self.pending_changes.is_content_written = true;
                self.pending_changes.changed_fields_or_members.insert(Bytes::copy_from_slice(name));
            }
            if is_empty {
                self.content = None;
                self.pending_changes.is_content_fully_replaced = true;
                self.pending_changes.emits_del_event = true;
            }
        }
        if removes_user {
            self.end_indexed_login_if_anonymous();
        }
        removed
    }

    /// Deletes the key, and returns whether it existed. If the key stores a web session, this logs the
    /// session out.
    pub(crate) fn delete(&mut self) -> bool {
        let existed = self.delete_and_take_content().is_some();
        self.pending_changes.emits_del_event |= existed;
        existed
    }

    /// Deletes the key, and returns its content and expiry time so that they can be moved to another key.
    pub(super) fn delete_and_take_content(&mut self) -> Option<(KeyContent<'r>, Option<u64>)> {
        let expires_at_ms = self.expires_at_ms;
        self.pending_changes.is_deleted = true;
        self.pending_changes.existed_when_deleted |= self.exists();
        Some((self.take_content()?, expires_at_ms))
    }

    /// Replaces the key's content and expiry time.
    pub(super) fn replace_content_and_expiry(&mut self, content: KeyContent<'r>, expires_at_ms: Option<u64>) {
        self.prepare_for_content_write();
        self.take_content();
        self.content = Some(content);
        self.set_expiry(expires_at_ms);
    }

    /// Replaces the key's content with imported content of any type. An existing key keeps its TTL. Only the fields or
    /// members that differ are written, so that concurrent changes to the others in another region survive.
    pub(crate) fn import_content(&mut self, content: KeyContent<'r>) -> CommandResult<()> {
        self.check_content_size(&content)?;
        let changes = &mut self.pending_changes;
        changes.is_imported = true;
        match (&self.content, &content) {
            (Some(KeyContent::String(_)), KeyContent::String(_)) => {}
            (Some(KeyContent::Hash(old)), KeyContent::Hash(new)) => {
                let differing =
                    old.keys().chain(new.keys()).filter(|field| old.get(*field) != new.get(*field));
                changes
                    .changed_fields_or_members
                    .extend(differing.map(|field| Bytes::copy_from_slice(field)));
            }
            (Some(KeyContent::Set(old)), KeyContent::Set(new)) => {
                changes.changed_fields_or_members.extend(old.symmetric_difference(new).cloned());
            }
            (Some(KeyContent::SortedSet(old)), KeyContent::SortedSet(new)) => {
                let differing =
                    old.keys().chain(new.keys()).filter(|member| old.get(*member) != new.get(*member));
                changes.changed_fields_or_members.extend(differing.cloned());
            }
            _ => {
                changes.is_content_fully_replaced = true;
                changes.drops_stored_members = true;
            }
        }
        self.prepare_for_content_write();
        self.content = Some(content);
        Ok(())
    }

    pub(crate) fn check_content_size(&self, content: &KeyContent<'_>) -> CommandResult<()> {
        let limits = self.request_context.limits;
        match content {
            KeyContent::String(value) => self.check_string_size(value.len()),
            KeyContent::Hash(fields) => {
                let longest = fields.values().map(|value| value.len()).max().unwrap_or(0);
                check_size_limit("a hash field value", longest, limits.value_bytes_max, "bytes")?;
                check_size_limit("a hash", content.size_bytes(), limits.content_bytes_max, "bytes")?;
                check_size_limit("a hash", fields.len(), limits.hash_fields_max, "fields")
            }
            KeyContent::Set(members) => self.check_new_members(CollectionKind::Set, None, members.iter()),
            KeyContent::SortedSet(members) => {
                self.check_new_members(CollectionKind::SortedSet, None, members.keys())
            }
        }
    }

    fn take_content(&mut self) -> Option<KeyContent<'r>> {
        self.pending_changes.is_content_fully_replaced = true;
        self.pending_changes.drops_stored_members = true;
        self.pending_changes.index_listing = None;
        self.content.take()
    }

    pub(super) fn prepare_for_content_write(&mut self) {
        if self.content.is_none() {
            // A new key must not inherit the TTL of content that was deleted earlier. This also applies the
            // namespace's maximum TTL.
            self.set_expiry(None);
        }
        self.pending_changes.is_content_written = true;
        self.pending_changes.is_expiry_set_in_past = false;
    }
}

pub(super) fn check_size_limit(subject: &str, actual: usize, limit: usize, unit: &str) -> CommandResult<()> {
    if actual > limit {
        return fail_with_reply(format!(
            "ERR {subject} may have at most {limit} {unit}, but this command would result in {actual} \
             (LIMIT_EXCEEDED)"
        ));
    }
    Ok(())
}
