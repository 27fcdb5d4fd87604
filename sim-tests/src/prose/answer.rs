//! Formats request results, and the session states that replicas report.

use super::Names;
use crate::record::{Answer, Content, IdName, Refusal, Shown};

/// Describes a request's result, including the node that responded if it is known.
pub(crate) fn answer(answer: &Answer, names: &Names) -> String {
    match answer {
        Answer::Acknowledged { node } => format!("acknowledged by {}", names.node(*node)),
        Answer::Partly { node } => {
            format!("applied at {}, but too few replicas confirmed it", names.node(*node))
        }
        Answer::Read { node, shown: seen } => format!("{} returned: {}", names.node(*node), shown(seen)),
        Answer::Refused(why) => format!("rejected: {}", refusal(*why)),
        Answer::Unknown => "result unknown".to_owned(),
    }
}

fn refusal(refusal: Refusal) -> &'static str {
    match refusal {
        Refusal::NotFound => "not found",
        Refusal::Revoked => "revoked",
        Refusal::Rotated => "the ID was replaced by a rotation",
        Refusal::AlreadyRotated => "the ID was already rotated",
        Refusal::AlreadyExists => "already exists",
        Refusal::NotYet => "not yet replicated",
        Refusal::Unavailable => "unavailable",
        Refusal::Invalid => "invalid request",
    }
}

/// Describes the state of a session as a replica reported it.
pub(super) fn shown(shown: &Shown) -> String {
    match shown {
        Shown::Live(live) => format!("live, {}", content(live)),
        Shown::Revoked => "revoked".to_owned(),
        Shown::Rotated => "rotated to a new ID".to_owned(),
        Shown::Absent => "not found".to_owned(),
        Shown::Partial => "incomplete record".to_owned(),
    }
}

fn content(content: &Content) -> String {
    let attributes: Vec<String> =
        content.attributes.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let members: Vec<&str> = content.members.iter().map(String::as_str).collect();
    format!(
        "{{{}}} counter={} set={{{}}} principal={}{}, expires at {} ms, absolute deadline {} ms",
        attributes.join(" "),
        content.counter,
        members.join(" "),
        content.principal.as_deref().unwrap_or("none"),
        content.id.filter(|id| *id != IdName::First).map_or(String::new(), |id| format!(", {id}")),
        content.expires_at_ms,
        content.absolute_deadline_ms
    )
}
