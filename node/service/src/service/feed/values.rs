//! Finds and encodes session content for the change feed, without anything that would grant access to a session.

use bytes::Bytes;
use sojourn_model::feed::ContentChanges;
use sojourn_model::internal::erasure::ERASURE_REASON;
use sojourn_model::session::view::ResolvedContent;
use sojourn_model::session::{DecodeError, Key, SessionView};
use sojourn_proto::feed::v1 as pb;
use sojourn_proto::session::v1 as session_pb;

use super::outbox::Outbox;
use crate::coordinator::LiveSession;
use crate::service::keys::{KEY_NAME_ATTRIBUTE, REDIS_SET_STORAGE_NAME};
use crate::service::protobuf;
use crate::shard_fields::SCORED_MEMBERS_SET;

/// Frameworks keep indexes of session IDs in Redis sets, and a record does not show whether it is one.
const SETS_WITH_SESSION_IDS: [&str; 2] = [REDIS_SET_STORAGE_NAME, SCORED_MEMBERS_SET];

/// What this node still has of the session that an event is about.
#[derive(Default)]
pub(super) struct KnownContent {
    /// The record or, if the session has ended, its cached final state. It is complete.
    pub(super) state: Option<Bytes>,
    /// The log keeps an erased user's writes for a while, but the feed no longer shows their content.
    pub(super) is_erased: bool,
}

impl KnownContent {
    pub(super) async fn load(outbox: &Outbox, key: Key, subject: &SessionView<'_>) -> Self {
        // Treat an unreadable record as missing, so that the event is still delivered.
        let record = outbox.service.coordinator.engine.read(key).await.ok().flatten();
        Self::find(outbox, key, record.map(|it| it.state), subject)
    }

    /// Finds the content of the session that `subject` changes or ends. A Redis key may have been reused since then.
    pub(super) fn find(outbox: &Outbox, key: Key, record: Option<Bytes>, subject: &SessionView<'_>) -> Self {
        let is_erased =
            |view: &SessionView<'_>| view.revocation().is_some_and(|it| *it.reason == *ERASURE_REASON);
        if is_erased(subject)
            || record.as_ref().is_some_and(|it| outbox.open(it).is_ok_and(|view| is_erased(&view)))
        {
            return Self { state: None, is_erased: true };
        }
        let has_content = |state: &Bytes| {
            outbox.open(state).is_ok_and(|view| {
                let order = view.redis_key_generation().cmp(&subject.redis_key_generation());
                // A delete raises the generation.
                let is_same = order.is_eq() || order.is_lt() && subject.revocation().is_some();
                is_same && !view.has_ended() && view.has_full_session_state()
            })
        };
        let final_state =
            || outbox.service.coordinator.engine.feeds().last_live_state(&key).filter(has_content);
        Self { state: record.filter(has_content).or_else(final_state), is_erased: false }
    }

    pub(super) fn view(&self, outbox: &Outbox) -> Option<SessionView<'_>> {
        outbox.open(self.state.as_ref()?).ok()
    }

    /// Returns the principal, which is empty for an anonymous session, or `None` if it is unknown.
    pub(super) fn principal(&self, outbox: &Outbox) -> Option<&str> {
        Some(self.view(outbox)?.take_auth_state().ok()?.map_or("", |login| login.principal))
    }

    /// Like [`Self::principal`], but also returns a user who has left. The session's ending belongs to that user.
    pub(super) fn last_user(&self, outbox: &Outbox) -> Option<&str> {
        self.view(outbox)?.last_user().ok()
    }

    pub(super) fn to_ended(&self, outbox: &Outbox, reason: &str) -> pb::Ended {
        let view = outbox.filter.include_final_session_state.then(|| self.view(outbox)).flatten();
        pb::Ended { reason: reason.to_owned(), final_state: view.and_then(|view| encode_session(view).ok()) }
    }
}

pub(super) fn encode_session(view: SessionView<'_>) -> Result<session_pb::Session, DecodeError> {
    let mut session = protobuf::encode_session(LiveSession::from_view(view)?);
    session.auth = session.auth.map(without_csrf_secret);
    session.attributes.remove(KEY_NAME_ATTRIBUTE);
    for name in SETS_WITH_SESSION_IDS {
        session.sets.remove(name);
    }
    Ok(session)
}

pub(super) fn encode_session_without_values(view: &SessionView<'_>) -> session_pb::Session {
    session_pb::Session {
        namespace: view.namespace().to_owned(),
        created_at_ms: view.created().wall_ms(),
        absolute_deadline_ms: view.absolute_deadline_ms(),
        idle_timeout_ms: view.idle_timeout_ms(),
        last_seen_ms: view.last_seen_ms(),
        expires_at_ms: view.expires_at_ms(),
        rotated_at_ms: view.rotations().rotated_at_ms(),
        ..Default::default()
    }
}

/// Encodes a write. `current` provides the totals of its counters.
pub(super) fn encode_changes(
    changed: ContentChanges,
    include_values: bool,
    current: Option<SessionView<'_>>,
) -> pb::Changed {
    let current: Option<ResolvedContent<'_>> = current
        .filter(|_| include_values && !changed.counters.is_empty())
        .and_then(|view| view.content().ok());
    let attributes = changed.attributes.into_iter().filter(|(name, _)| **name != *KEY_NAME_ATTRIBUTE);
    let attributes = attributes.map(|(name, value)| pb::AttributeChange {
        name: (*name).to_owned(),
        removed: value.is_none(),
        value: value.filter(|_| include_values).map(protobuf::encode_value),
    });
    let counters = changed.counters.into_iter().map(|name| {
        let total = current.iter().flat_map(|it| &it.counters).find(|(it, _)| **it == *name);
        pb::CounterChange { name: (*name).to_owned(), sum: total.map(|(_, sum)| *sum) }
    });
    let sets = changed.sets.into_iter().map(|set| {
        let has_members = include_values && !SETS_WITH_SESSION_IDS.contains(&&*set.name);
        let (added, removed) = if has_members { (set.added, set.removed) } else { Default::default() };
        pb::SetMembersChange { name: (*set.name).to_owned(), added, removed }
    });
    pb::Changed {
        attributes: attributes.collect(),
        counters: counters.collect(),
        sets: sets.collect(),
        login_changed: changed.login.is_some(),
        login: changed
            .login
            .filter(|_| include_values)
            .map(|login| protobuf::encode_auth_state(login.without_last_user()))
            .map(without_csrf_secret),
    }
}

fn without_csrf_secret(login: session_pb::AuthBlock) -> session_pb::AuthBlock {
    session_pb::AuthBlock { csrf_secret: Bytes::new(), ..login }
}
