//! Formats request results, and the session states that replicas report.

use super::ClusterNames;
use crate::internal::record::{
    ObservedSessionContent, ObservedSessionState, RequestRejectionReason, RequestResult, SessionIdVersion,
};

/// Describes a request's result, including the node that responded if it is known.
pub(crate) fn describe_result(result: &RequestResult, names: &ClusterNames) -> String {
    match result {
        RequestResult::Acknowledged { node } => format!("acknowledged by {}", names.node_name(*node)),
        RequestResult::AppliedButUnconfirmed { node } => {
            format!("applied at {}, but too few replicas confirmed it", names.node_name(*node))
        }
        RequestResult::Read { node, observed: seen } => {
            format!("{} returned: {}", names.node_name(*node), describe_session_state(seen))
        }
        RequestResult::Rejected(reason) => format!("rejected: {}", rejection_text(*reason)),
        RequestResult::OutcomeUnknown => "result unknown".to_owned(),
        RequestResult::Succeeded => "succeeded".to_owned(),
    }
}

fn rejection_text(rejection: RequestRejectionReason) -> &'static str {
    match rejection {
        RequestRejectionReason::NotFound => "not found",
        RequestRejectionReason::Revoked => "revoked",
        RequestRejectionReason::IdRotated => "the ID was replaced by a rotation",
        RequestRejectionReason::SessionIdAlreadyRotatedOnce => "the ID was already rotated",
        RequestRejectionReason::AlreadyExists => "already exists",
        RequestRejectionReason::ReplicaBehindCausalToken => "not yet replicated",
        RequestRejectionReason::Unavailable => "unavailable",
        RequestRejectionReason::InvalidRequest => "invalid request",
    }
}

/// Describes the state of a session as a replica reported it.
pub(super) fn describe_session_state(state: &ObservedSessionState) -> String {
    match state {
        ObservedSessionState::Live(live) => format!("live, {}", describe_session_content(live)),
        ObservedSessionState::Revoked => "revoked".to_owned(),
        ObservedSessionState::IdRotated => "rotated to a new ID".to_owned(),
        ObservedSessionState::Absent => "not found".to_owned(),
        ObservedSessionState::MissingSomeWrites => "incomplete record".to_owned(),
    }
}

fn describe_session_content(content: &ObservedSessionContent) -> String {
    let attributes: Vec<String> =
        content.attributes.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let members: Vec<&str> = content.set_members.iter().map(String::as_str).collect();
    format!(
        "{{{}}} counter={} set={{{}}} principal={}{}{}, expires at {} ms, absolute deadline {} ms",
        attributes.join(" "),
        content.counter,
        members.join(" "),
        content.principal.as_deref().unwrap_or("none"),
        content.login.map_or(String::new(), |login| format!(" from request {}", login.operation_index)),
        content
            .current_id
            .filter(|id| *id != SessionIdVersion::Original)
            .map_or(String::new(), |id| format!(", {id}")),
        content.expires_at_ms,
        content.absolute_deadline_ms
    )
}
