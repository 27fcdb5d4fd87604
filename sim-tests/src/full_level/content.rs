//! Converts session content between the simulator's types, the client library's types and protobuf messages.

use std::collections::BTreeMap;

use sojourn_client::{Auth, Changes, Session, Value};
use sojourn_proto::session::v1 as pb;
use tonic::{Code, Status};

use crate::plan::{Action, INITIAL_ATTRIBUTE, value_written_by_operation};
use crate::record::{ObservedSessionContent, ObservedSessionState, SessionIdVersion};

/// The namespace of all sessions in the simulated workload.
pub(super) const NAMESPACE: &str = "sim";
const COUNTER_NAME: &str = "n";
const SET_NAME: &str = "s";

/// Returns the session changes that `action` writes, or `None` if the action does not change session content.
/// Attribute values are derived from `operation_index`.
pub(super) fn changes_for_action(action: Action, operation_index: usize) -> Option<Changes> {
    let changes = Changes::new();
    Some(match action {
        Action::SetAttribute { attribute_index } => {
            changes.set(format!("a{attribute_index}"), value_written_by_operation(operation_index))
        }
        Action::RemoveAttribute { attribute_index } => changes.remove(format!("a{attribute_index}")),
        Action::AddToCounter { amount } => changes.add(COUNTER_NAME, amount.into()),
        Action::AddSetMember { member } => changes.add_member(SET_NAME, format!("m{member}").into_bytes()),
        Action::RemoveSetMember { member } => {
            changes.remove_member(SET_NAME, format!("m{member}").into_bytes())
        }
        Action::Login { principal } => changes.auth(Auth::new(format!("p{principal}"))),
        Action::Create => changes.set(INITIAL_ATTRIBUTE, value_written_by_operation(operation_index)),
        Action::LogOutEverywhere { .. }
        | Action::LogOutNamespace
        | Action::Touch
        | Action::RotateId { .. }
        | Action::Revoke
        | Action::Read => return None,
    })
}

/// Returns the protobuf changes for an action on an attribute, a counter or a set. Returns `None` for all
/// other actions.
pub(super) fn proto_changes_for_action(action: Action, operation_index: usize) -> Option<pb::Changes> {
    let mut changes = pb::Changes::default();
    let change = |add: Vec<bytes::Bytes>, remove| pb::SetChange { name: SET_NAME.to_owned(), add, remove };
    let name = |member: u8| bytes::Bytes::from(format!("m{member}"));
    match action {
        Action::SetAttribute { attribute_index } => {
            let kind = Some(pb::value::Kind::Text(value_written_by_operation(operation_index)));
            changes.set_attributes = BTreeMap::from([(format!("a{attribute_index}"), pb::Value { kind })]);
        }
        Action::RemoveAttribute { attribute_index } => {
            changes.remove_attributes = vec![format!("a{attribute_index}")]
        }
        Action::AddToCounter { amount } => {
            changes.add_counters = BTreeMap::from([(COUNTER_NAME.to_owned(), amount.into())]);
        }
        Action::AddSetMember { member } => changes.change_sets = vec![change(vec![name(member)], Vec::new())],
        Action::RemoveSetMember { member } => {
            changes.change_sets = vec![change(Vec::new(), vec![name(member)])]
        }
        _ => return None,
    }
    Some(changes)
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
        attributes: session.attributes.iter().map(text).collect(),
        counter: session.counter(COUNTER_NAME),
        set_members: members.map(|member| to_lossy_string(member)).collect(),
        principal: session.principal().map(str::to_owned),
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
    let principal = session.auth.map(|auth| auth.principal).filter(|principal| !principal.is_empty());
    ObservedSessionContent {
        counter: session.counters.get(COUNTER_NAME).copied().unwrap_or_default(),
        set_members: members.iter().map(|member| to_lossy_string(member)).collect(),
        principal,
        current_id,
        absolute_deadline_ms: session.absolute_deadline_ms,
        expires_at_ms: session.expires_at_ms,
        attributes: session.attributes.into_iter().map(text).collect(),
    }
}

fn to_lossy_string(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
