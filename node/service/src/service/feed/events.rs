//! Builds change feed events from writes, expiries and logouts.

use std::sync::Arc;

use bytes::Bytes;
use sojourn_model::directory::EndedSessions;
use sojourn_model::feed::{ContentChanges, SetChange, WriteEvent, WriteEventKind};
use sojourn_model::session::view::ResolvedContent;
use sojourn_model::session::{Key, Partition, ReplicaId, SessionView};
use sojourn_proto::feed::v1 as pb;
use sojourn_proto::feed::v1::watch_event::Event;

use super::request::EventFilter;
use crate::coordinator::LiveSession;
use crate::service::{SessionRequestService, protobuf};

/// The stored state and the user of a session, which are loaded to fill in a change feed event about that
/// session.
pub(super) struct SessionDataForEvent {
    /// The session's current record, even if the session has ended.
    pub(super) current_session_state: Option<Bytes>,
    /// The session's last state before it ended, if it has ended and that state is still cached.
    pub(super) last_live_session_state: Option<Bytes>,
    /// The session's principal. It is empty if the session has no login, and `None` if it is unknown.
    pub(super) principal: Option<String>,
}

impl SessionRequestService {
    /// Loads the stored state and the user (principal) of a session, to fill in a change feed event. If the
    /// session has ended, the user is read from a cached copy of its last live state.
    pub(super) async fn load_session_data_for_event(&self, key: Key) -> SessionDataForEvent {
        // Treat an unreadable record as missing, so that the event is still delivered.
        let current_session_state =
            self.coordinator.engine.read(key).await.ok().flatten().map(|record| record.state);
        let mut principal = current_session_state.as_ref().and_then(|state| self.read_principal(state));
        let mut last_live_session_state = None;
        if principal.is_none() {
            last_live_session_state = self.coordinator.engine.last_live_state(&key);
            principal = last_live_session_state.as_ref().and_then(|state| self.read_principal(state));
        }
        SessionDataForEvent { current_session_state, last_live_session_state, principal }
    }

    /// Returns the name of the user who is logged in to an encoded session, or an empty string if there is
    /// none. Returns `None` if the session has ended, is malformed, or lacks writes that have not reached
    /// this node yet.
    fn read_principal(&self, state: &Bytes) -> Option<String> {
        let view = SessionView::open(state, &self.coordinator.decode_limits).ok()?;
        if view.has_ended() || !view.has_full_session_state() {
            return None;
        }
        let login = view.into_auth_state().ok()?;
        Some(login.map_or_else(String::new, |login| (*login.principal).to_owned()))
    }

    /// Builds the change feed event for a write to a session. Returns `None` if `filter` excludes the event.
    pub(super) fn build_write_event(
        &self,
        filter: &EventFilter,
        partition: Partition,
        (key, origin): (Key, ReplicaId),
        write: WriteEvent,
        context: &SessionDataForEvent,
    ) -> Option<pb::WatchEvent> {
        let login = match &write.happened {
            WriteEventKind::Created(changed)
            | WriteEventKind::Changed(changed)
            | WriteEventKind::Rotated { changed, .. } => changed.login.as_ref(),
            WriteEventKind::Replayed | WriteEventKind::Revoked { .. } => None,
        };
        let principal = context.principal.clone().or_else(|| login.map(|it| (*it.principal).to_owned()));
        let mut event = self.build_event_with_common_fields(filter, partition, Some(&key), principal)?;
        event.at_ms = write.at_ms;
        event.replica_id = origin.0.into();
        event.region = self.replica_region(origin);
        event.event = Some(match write.happened {
            WriteEventKind::Created(changed) => {
                Event::Created(self.encode_changes_with_counter_totals(filter, changed, context))
            }
            WriteEventKind::Changed(changed) => {
                Event::Changed(self.encode_changes_with_counter_totals(filter, changed, context))
            }
            WriteEventKind::Rotated { without_grace, changed } => {
                let changed = Some(self.encode_changes_with_counter_totals(filter, changed, context));
                Event::Rotated(pb::Rotated { without_grace, changed })
            }
            WriteEventKind::Replayed => Event::Replayed(pb::Replayed {}),
            WriteEventKind::Revoked { reason } => {
                let final_state =
                    self.encode_final_session_state(filter, context.last_live_session_state.as_ref());
                Event::Revoked(pb::Ended { reason: (*reason).to_owned(), final_state })
            }
        });
        Some(event)
    }

    /// Builds the event for a change of a session's user. It names no principal, because it also concerns the previous one.
    pub(super) fn build_user_change_event(
        &self,
        filter: &EventFilter,
        partition: Partition,
        (key, origin): (Key, ReplicaId),
        user_generation: u32,
    ) -> Option<pb::WatchEvent> {
        let base = self.build_event_with_common_fields(filter, partition, Some(&key), None)?;
        Some(pb::WatchEvent {
            user_generation,
            replica_id: origin.0.into(),
            region: self.replica_region(origin),
            ..base
        })
    }

    /// Builds the change feed event for an expired session. Returns `None` if `filter` excludes the event.
    pub(super) fn build_expiry_event(
        &self,
        filter: &EventFilter,
        partition: Partition,
        (key, expired_at_ms): (Key, u64),
        context: &SessionDataForEvent,
    ) -> Option<pb::WatchEvent> {
        let mut event =
            self.build_event_with_common_fields(filter, partition, Some(&key), context.principal.clone())?;
        event.at_ms = expired_at_ms;
        let states = [context.current_session_state.as_ref(), context.last_live_session_state.as_ref()];
        let final_state = states.into_iter().find_map(|state| self.encode_final_session_state(filter, state));
        event.event = Some(Event::Expired(pb::Ended { reason: String::new(), final_state }));
        Some(event)
    }

    /// Converts `logouts` to change feed events, omitting those that `filter` excludes.
    ///
    /// A logout of a whole user or namespace becomes a single event. Each individually revoked session gets
    /// its own event.
    pub(super) fn build_logout_events(
        &self,
        filter: &EventFilter,
        partition: Partition,
        origin: ReplicaId,
        logouts: &EndedSessions,
    ) -> Vec<pb::WatchEvent> {
        let principal = || Some((*logouts.principal).to_owned()).filter(|principal| !principal.is_empty());
        let event = |key: Option<&Key>, event| {
            let base = self.build_event_with_common_fields(filter, partition, key, principal())?;
            let replica_id = origin.0.into();
            let region = self.replica_region(origin);
            Some(pb::WatchEvent { at_ms: logouts.at_ms, replica_id, region, event: Some(event), ..base })
        };
        let by_name =
            logouts.by_name.iter().filter(|(key, _)| filter.session_key.is_none_or(|only| only == *key));
        let revoked = |(key, reason): &(Key, Arc<str>)| {
            let ended = pb::Ended { reason: (**reason).to_owned(), final_state: None };
            event(Some(key), Event::Revoked(ended))
        };
        // A stream that watches one session does not report a global logout that keeps that session.
        let keeps_watched_session = |kept: &Option<Key>| kept.is_some() && *kept == filter.session_key;
        let everywhere =
            logouts.everywhere.iter().filter(|logout| !keeps_watched_session(&logout.kept)).map(|logout| {
                event(
                    None,
                    Event::LoggedOut(pb::LoggedOut { kept_key: encode_session_key(logout.kept.as_ref()) }),
                )
            });
        everywhere.chain(by_name.map(revoked)).flatten().collect()
    }

    /// Builds a change feed event with only the fields that all event types share. `key` is `None` for an
    /// event that is not about one session. Returns `None` if `filter` selects a different user than
    /// `principal`.
    fn build_event_with_common_fields(
        &self,
        filter: &EventFilter,
        partition: Partition,
        key: Option<&Key>,
        principal: Option<String>,
    ) -> Option<pb::WatchEvent> {
        // An event whose principal is unknown passes the filter, because it might belong to the watched
        // principal. It is marked `principal_unknown`.
        let is_other_principal = principal.as_ref().is_some_and(|principal| *principal != filter.principal);
        if is_other_principal && !filter.principal.is_empty() {
            return None;
        }
        Some(pb::WatchEvent {
            partition: partition.0.into(),
            key: encode_session_key(key),
            namespace: filter.namespace.clone(),
            principal_unknown: principal.is_none(),
            principal: principal.unwrap_or_default(),
            ..pb::WatchEvent::default()
        })
    }

    fn replica_region(&self, replica: ReplicaId) -> String {
        let membership = self.coordinator.router.membership();
        membership.nodes.get(&replica).map(|node| node.region.clone()).unwrap_or_default()
    }

    fn encode_final_session_state(
        &self,
        filter: &EventFilter,
        state: Option<&Bytes>,
    ) -> Option<sojourn_proto::session::v1::Session> {
        let view = SessionView::open(
            state.filter(|_| filter.include_final_session_state)?,
            &self.coordinator.decode_limits,
        )
        .ok()?;
        if view.has_ended() || !view.has_full_session_state() {
            return None;
        }
        let mut session = protobuf::encode_session(LiveSession::from_view(view).ok()?);
        // Never expose the CSRF secret in the change feed.
        if let Some(auth) = &mut session.auth {
            auth.csrf_secret = Bytes::new();
        }
        Some(session)
    }

    fn encode_changes_with_counter_totals(
        &self,
        filter: &EventFilter,
        changed: ContentChanges,
        context: &SessionDataForEvent,
    ) -> pb::Changed {
        let state = context
            .current_session_state
            .as_ref()
            .filter(|_| filter.include_changed_values && !changed.counters.is_empty());
        let view = state.and_then(|state| SessionView::open(state, &self.coordinator.decode_limits).ok());
        let sums = view.and_then(|view| view.content().ok());
        encode_changes(changed, filter.include_changed_values, sums.as_ref())
    }
}

fn encode_changes(
    changed: ContentChanges,
    include_values: bool,
    current_content: Option<&ResolvedContent<'_>>,
) -> pb::Changed {
    let attribute =
        |(name, value): (sojourn_model::session::SessionFieldName, Option<sojourn_model::session::Value>)| {
            pb::AttributeChange {
                name: (*name).to_owned(),
                removed: value.is_none(),
                value: value.filter(|_| include_values).map(protobuf::encode_value),
            }
        };
    let counter = |name: sojourn_model::session::SessionFieldName| {
        let sum = current_content.and_then(|current_content| {
            current_content.counters.iter().find(|(counter_name, _)| **counter_name == *name)
        });
        pb::CounterChange { name: (*name).to_owned(), sum: sum.map(|(_, sum)| *sum) }
    };
    let set = |SetChange { name, mut added, mut removed }: SetChange| {
        if !include_values {
            (added, removed) = (Vec::new(), Vec::new());
        }
        pb::SetMembersChange { name: (*name).to_owned(), added, removed }
    };
    let login = changed.login.clone().filter(|_| include_values).map(|login| {
        let mut login = protobuf::encode_auth_state(login);
        login.csrf_secret = Bytes::new();
        login
    });
    pb::Changed {
        attributes: changed.attributes.into_iter().map(attribute).collect(),
        counters: changed.counters.into_iter().map(counter).collect(),
        sets: changed.sets.into_iter().map(set).collect(),
        login_changed: changed.login.is_some(),
        login,
    }
}

/// Encodes an optional session key. `None` becomes empty bytes.
fn encode_session_key(key: Option<&Key>) -> Bytes {
    key.map_or_else(Bytes::new, |key| Bytes::copy_from_slice(&key.0))
}
