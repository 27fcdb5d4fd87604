//! Converts session content between the simulator's types, the client library's types and protobuf messages.

use sojourn_client::{Auth, Changes, Session, Value};
use sojourn_node::engine;
use sojourn_proto::session::v1 as pb;
use tonic::{Code, Status};

use crate::internal::record::{ObservedSessionContent, ObservedSessionState, SessionIdVersion};
use crate::session_content::{COUNTER_NAME, SET_NAME, is_filler, to_observed_login};

/// The namespace of all sessions in the simulated workload.
pub(super) const NAMESPACE: &str = "sim";

pub(super) fn to_client_changes(planned: engine::Changes) -> Changes {
    let mut changes = Changes::new();
    for (name, value) in planned.set_attributes {
        changes = changes.set(&*name, to_lossy_string(&value.bytes));
    }
    for name in planned.remove_attributes {
        changes = changes.remove(&*name);
    }
    for (name, amount) in planned.add_counters {
        changes = changes.add(&*name, amount);
    }
    for set in planned.change_sets {
        changes = set.add.into_iter().fold(changes, |changes, member| changes.add_member(&*set.name, member));
        changes =
            set.remove.into_iter().fold(changes, |changes, member| changes.remove_member(&*set.name, member));
    }
    let Some(login) = planned.set_auth else { return changes };
    let auth = Auth::new(&*login.principal).level(login.level);
    let auth = login.roles.iter().fold(auth, |auth, role| auth.role(&**role));
    changes.auth(login.methods.iter().fold(auth, |auth, method| auth.method(&**method)))
}

/// Converts the changes to attributes, counters and sets.
pub(super) fn to_proto_changes(planned: engine::Changes) -> pb::Changes {
    let text = |bytes: &[u8]| pb::Value { kind: Some(pb::value::Kind::Text(to_lossy_string(bytes))) };
    let set_change = |set: engine::SetMemberChanges| pb::SetChange {
        name: set.name.to_string(),
        add: set.add,
        remove: set.remove,
    };
    pb::Changes {
        set_attributes: planned
            .set_attributes
            .iter()
            .map(|(name, value)| (name.to_string(), text(&value.bytes)))
            .collect(),
        remove_attributes: planned.remove_attributes.iter().map(ToString::to_string).collect(),
        add_counters: planned.add_counters.iter().map(|(name, amount)| (name.to_string(), *amount)).collect(),
        change_sets: planned.change_sets.into_iter().map(set_change).collect(),
        ..pb::Changes::default()
    }
}

/// Converts a `Session` from the client library to the form that the invariant checks use. `current_id`
/// identifies the session ID that the read sent. It is `None` if a rotation has replaced that ID.
pub(super) fn to_observed_content(
    session: &Session,
    current_id: Option<SessionIdVersion>,
) -> ObservedSessionContent {
    let text = |(name, value): (&String, &Value)| (name.clone(), to_lossy_string(value.as_bytes()));
    let members = session.sets.get(SET_NAME).into_iter().flatten();
    ObservedSessionContent {
        attributes: session.attributes.iter().filter(|(name, _)| !is_filler(name)).map(text).collect(),
        counter: session.counter(COUNTER_NAME),
        set_members: members.map(|member| to_lossy_string(member)).collect(),
        principal: session.principal().filter(|name| !name.is_empty()).map(str::to_owned),
        login: session
            .auth
            .as_ref()
            .and_then(|auth| to_observed_login(&auth.principal, auth.level, &auth.roles, &auth.methods)),
        current_id,
        absolute_deadline_ms: session.absolute_deadline_ms,
        expires_at_ms: session.expires_at_ms,
    }
}

/// Converts the response to a `Get` request into the session state that the invariant checks use. `id`
/// identifies the session ID that the request sent. Returns `None` for an error that does not show the
/// session's state, such as a timeout.
pub(super) fn to_observed_state(
    response: Result<pb::GetResponse, Status>,
    id: SessionIdVersion,
) -> Option<ObservedSessionState> {
    match response {
        Ok(response) => {
            let id = Some(id).filter(|_| !response.id_replaced);
            response
                .session
                .map(|session| ObservedSessionState::Live(observed_content_from_proto(session, id)))
        }
        Err(status) => match status.code() {
            Code::NotFound => Some(ObservedSessionState::Absent),
            Code::FailedPrecondition if status.message().contains("replaced by a rotation") => {
                Some(ObservedSessionState::IdRotated)
            }
            Code::FailedPrecondition => Some(ObservedSessionState::Revoked),
            Code::Unavailable if status.message().contains("only a part") => {
                Some(ObservedSessionState::MissingSomeWrites)
            }
            _ => None,
        },
    }
}

fn observed_content_from_proto(
    session: pb::Session,
    current_id: Option<SessionIdVersion>,
) -> ObservedSessionContent {
    let text = |(name, value): (String, pb::Value)| {
        let value = match value.kind {
            Some(pb::value::Kind::Text(text) | pb::value::Kind::Json(text)) => text,
            Some(pb::value::Kind::Data(bytes)) => to_lossy_string(&bytes),
            None => String::new(),
        };
        (name, value)
    };
    let members = session.sets.get(SET_NAME).map(|set| set.members.clone()).unwrap_or_default();
    let login = session
        .auth
        .as_ref()
        .and_then(|auth| to_observed_login(&auth.principal, auth.level, &auth.roles, &auth.methods));
    let principal = session.auth.map(|auth| auth.principal).filter(|principal| !principal.is_empty());
    ObservedSessionContent {
        counter: session.counters.get(COUNTER_NAME).copied().unwrap_or_default(),
        set_members: members.iter().map(|member| to_lossy_string(member)).collect(),
        principal,
        login,
        current_id,
        absolute_deadline_ms: session.absolute_deadline_ms,
        expires_at_ms: session.expires_at_ms,
        attributes: session.attributes.into_iter().filter(|(name, _)| !is_filler(name)).map(text).collect(),
    }
}

fn to_lossy_string(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
