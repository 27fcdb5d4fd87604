//! Completes Sojourn's logout of a Spring session, as `RedisIndexedSessionRepository.deleteById` would have.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use bytes::Bytes;
use memchr::memmem;
use sojourn_model::session::SessionView;
use sojourn_service::service::keys::RedisKeyStatus;

use super::principal_index::{SESSIONS_INFIX, index_names, is_principal_index, session_id_in};
use super::{HashFields, KeyContent, SetMembers, Transaction, spring, spring_writes};
use crate::rules::KeyPrefixRules;

/// How long the emptied session stays readable. A region that misses the event emits one at the session's old deadline.
const READABLE_MS: u64 = 24 * 3_600_000;

pub(crate) struct EndedSpringSession {
    name: Bytes,
    trigger: Bytes,
    id: Bytes,
    indexes: [Bytes; 2],
    /// The set in which the reactive repository stores the names of the session's indexes. It has no TTL.
    index_names: Bytes,
    /// The fields without which Spring cannot load the session.
    metadata: HashFields<'static>,
    /// An erasure has ended what Spring's own logout had left.
    was_logged_out: bool,
}

impl EndedSpringSession {
    /// Returns `None` unless `record` is a session that a principal index has listed, which makes it store its name.
    pub(crate) fn from_record(mut record: SessionView<'_>) -> Option<Self> {
        let user = record.take_auth_state().ok()?.map_or("", |login| login.attributed_user());
        let name = Bytes::copy_from_slice(KeyContent::stored_key_name(record.clone())?);
        let KeyContent::Hash(fields) = KeyContent::from_record(&mut record).ok()?.0? else { return None };
        let infix_start = memmem::rfind(&name, SESSIONS_INFIX)?;
        let id = name.slice(infix_start + SESSIONS_INFIX.len()..);
        let namespace = &name[..infix_start];
        Some(Self {
            trigger: [namespace, SESSIONS_INFIX, b"expires:", &id].concat().into(),
            indexes: index_names(namespace, user),
            index_names: [&name[..], b":idx"].concat().into(),
            metadata: spring::logged_out_fields(&fields)?,
            was_logged_out: spring::is_logged_out_session(&name, &KeyContent::Hash(fields)),
            id,
            name,
        })
    }

    pub(crate) fn key_names(&self) -> Vec<Bytes> {
        [&self.name, &self.trigger, &self.index_names].into_iter().chain(&self.indexes).cloned().collect()
    }

    /// Returns the trigger key if Spring is to get its `del` event.
    pub(crate) fn finish_logout(
        &self,
        keys: &mut Transaction<'_>,
        rules: &KeyPrefixRules,
        is_retry: bool,
    ) -> Option<Bytes> {
        let content = KeyContent::Hash(self.metadata.clone());
        // Under another rule, the key may already belong to a new login. Only an indexed repository has a trigger.
        if !spring_writes::is_final_logout(rules, &self.name, &content)
            || keys.key_mut(&self.trigger).stored_status() == RedisKeyStatus::NoRecord
        {
            return None;
        }
        // Whoever wrote that emits the event, which may be an earlier attempt with an unknown outcome.
        if keys.key_mut(&self.name).stored_state.is_logged_out_spring_session {
            return is_retry.then(|| self.trigger.clone());
        }
        for index in &self.indexes {
            let index = keys.key_mut(index);
            if let Ok(Some(members)) = index.as_set() {
                let own: Vec<Bytes> =
                    members.iter().filter(|it| session_id_in(it) == self.id).cloned().collect();
                index.remove_fields_or_members(&own.iter().map(|it| &it[..]).collect::<Vec<_>>());
            }
        }
        self.forget_principal_index(keys);
        let now_ms = keys.now_ms();
        // Unlike a deleted trigger, an expired one still gets its event from the node that tracks it.
        keys.key_mut(&self.trigger).set_expiry(Some(now_ms));
        let session = keys.key_mut(&self.name);
        session.replace_content_and_expiry(content, Some(now_ms + READABLE_MS));
        session.pending_changes.completes_logout = true;
        // Spring's listeners have had the event of that logout.
        (!self.was_logged_out).then(|| self.trigger.clone())
    }

    /// The index's name contains the user's, and no listener may be running to delete it. A removed member would stay in
    /// the record, so this replaces the set. Spring still needs the other indexes' names to clean those up.
    fn forget_principal_index(&self, keys: &mut Transaction<'_>) {
        let key = keys.key_mut(&self.index_names);
        let Ok(Some(members)) = key.as_set() else { return };
        let others: SetMembers =
            members.iter().filter(|member| !is_principal_index(&session_id_in(member))).cloned().collect();
        key.delete_and_take_content();
        if !others.is_empty() {
            key.replace_content_and_expiry(KeyContent::Set(others), None);
        }
    }
}
