//! G1: an ID or token shows only a login that was granted to it, or to an ID that it was rotated from. No merge
//! gives it another user, a higher level, more roles, or fields that were written concurrently under another user.

use std::collections::BTreeSet;

use super::Invariant;
use crate::internal::plan::{Action, NodeId, Privileges, SessionId, operation_index_from_value};
use crate::internal::record::{ObservedSessionContent, ObservedSessionState, RunEvent, SessionIdVersion};
use crate::oracle::{LiveObservation, Oracle, RequestId, TrackedRequest};

/// Checks every login and field that a read, a probe or an access token shows.
pub(crate) struct OneUserInvariant;

impl Invariant for OneUserInvariant {
    fn id(&self) -> &'static str {
        "G1"
    }

    fn check_event(&mut self, at_us: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        match event {
            RunEvent::TokenIssued { operation_index, login } => {
                let Some(request) = oracle.request((*operation_index, false)) else { return Ok(()) };
                check_login_was_granted(
                    request.planned_operation.session,
                    request.presented_session_id,
                    login.privileges,
                    oracle,
                )
            }
            RunEvent::TokenIntrospected { node, issued_by, is_active: true, asked_at_us } => {
                check_user_has_not_left(*node, *issued_by, (*asked_at_us, at_us), oracle)
            }
            _ => oracle.live_observation(event).map_or(Ok(()), |live| {
                check_live_session(live, oracle).map_err(|detail| format!("{}: {detail}", live.node))
            }),
        }
    }

    fn check_end_of_run(&mut self, oracle: &Oracle) -> Result<(), String> {
        for (session, node, _, observed, _) in oracle.final_session_states() {
            if let ObservedSessionState::Live(content) = observed {
                check_logins_agree(session, content, &oracle.durable_writes(session), oracle)
                    .map_err(|detail| format!("{node}: {detail}"))?;
            }
        }
        Ok(())
    }
}

fn check_live_session(live: LiveObservation<'_>, oracle: &Oracle) -> Result<(), String> {
    let LiveObservation { session, content, request, .. } = live;
    if let Some(login) = content.login {
        for id in request.map(|read| read.presented_session_id).into_iter().chain(content.current_id) {
            check_login_was_granted(session, id, login.privileges, oracle)?;
        }
    }
    check_logins_agree(session, content, &oracle.writes_required_by(live), oracle)?;
    check_fields_belong_to_user(session, content, oracle)
}

fn check_login_was_granted(
    session: SessionId,
    id: SessionIdVersion,
    shown: Privileges,
    oracle: &Oracle,
) -> Result<(), String> {
    let lineage = oracle.rotations_leading_to_id(id);
    let is_granted_to_lineage = |login: &&TrackedRequest| match login.presented_session_id {
        _ if login.action().rotation_grace_ms().is_some() => lineage.contains(&login.id.0),
        SessionIdVersion::FromRotation(operation) => lineage.contains(&operation),
        SessionIdVersion::Original => true,
    };
    let mut grants =
        oracle.logins(session).filter(is_granted_to_lineage).filter_map(|login| login.action().login());
    if grants.any(|granted| shown.is_within(granted)) {
        return Ok(());
    }
    Err(format!("{session} shows {shown} to {id}, which was never granted that login"))
}

/// Checks that each login that the replica must have equals the shown one, or was knowingly replaced by it.
fn check_logins_agree(
    session: SessionId,
    content: &ObservedSessionContent,
    required: &BTreeSet<RequestId>,
    oracle: &Oracle,
) -> Result<(), String> {
    let shown = shown_privileges(content);
    let matching = oracle.logins(session).filter(|login| login.action().login() == Some(shown));
    for login in oracle.logins(session).filter(|login| required.contains(&login.id)) {
        if !matching.clone().any(|later| oracle.may_have_seen(later, login)) {
            let operation = login.id.0;
            return Err(format!(
                "{session} shows {shown}, but no such login can have replaced that of request {operation}"
            ));
        }
    }
    Ok(())
}

fn check_fields_belong_to_user(
    session: SessionId,
    content: &ObservedSessionContent,
    oracle: &Oracle,
) -> Result<(), String> {
    let shown = shown_privileges(content);
    let (own_logins, other_logins): (Vec<_>, Vec<_>) =
        oracle.logins(session).partition(|login| login.login_principal() == shown.principal);
    if other_logins.is_empty() {
        return Ok(());
    }
    // The application may carry data into a login, and an anonymous visitor is not another user.
    let may_be_shown = |write: &TrackedRequest| {
        own_logins.iter().any(|login| oracle.may_have_seen(login, write))
            || oracle
                .possible_users_before(write)
                .iter()
                .any(|user| user.is_none() || *user == shown.principal)
    };
    let is_foreign = |is_writer: &dyn Fn(&TrackedRequest) -> bool| {
        let mut writers = oracle.possibly_applied_writes(session).filter(|write| is_writer(write)).peekable();
        writers.peek().is_some() && !writers.any(may_be_shown)
    };
    let attribute = content.attributes.iter().find_map(|(name, value)| {
        let operation = operation_index_from_value(value.as_bytes())?;
        is_foreign(&|write| write.id.0 == operation).then_some(name.as_str())
    });
    let member = content.set_members.iter().map(String::as_str).find(|name| {
        is_foreign(&|write| match write.action() {
            Action::AddSetMember { member } | Action::SetMany(member) => *name == format!("m{member}"),
            _ => false,
        })
    });
    let has_foreign_counter =
        content.counter != 0 && is_foreign(&|write| matches!(write.action(), Action::AddToCounter { .. }));
    match attribute.or(member).or(has_foreign_counter.then_some("the counter")) {
        Some(field) => {
            Err(format!("{session} shows {field} to {shown}, but it was written under another user"))
        }
        None => Ok(()),
    }
}

fn check_user_has_not_left(
    node: NodeId,
    issued_by: usize,
    span_us: (u64, u64),
    oracle: &Oracle,
) -> Result<(), String> {
    let Some((session, token)) = oracle.token_subject(issued_by) else { return Ok(()) };
    let change = oracle.logins(session).find(|change| {
        change.login_principal() != token.privileges.principal
            && oracle.must_node_have(node, change, span_us)
            && oracle.attempts(token.operation_index).all(|login| oracle.must_follow(change, login))
    });
    change.map_or(Ok(()), |change| {
        let operation = change.id.0;
        Err(format!("{node} accepts a token of {session}, whose user left in request {operation}"))
    })
}

fn shown_privileges(content: &ObservedSessionContent) -> Privileges {
    content.login.map(|login| login.privileges).unwrap_or_default()
}
