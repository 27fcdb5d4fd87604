//! Formats planned requests as text.

use super::format_duration_ms;
use crate::internal::plan::{
    Action, CausalTokenChoice, Consistency, Durability, PlannedOperation, PlannedPolicy, SessionIdChoice,
};

/// Describes a request with its client and all of its options. `planned` is `None` for the extra requests
/// that check that the cluster works again after the faults end.
pub(crate) fn describe_request(number: usize, is_retry: bool, planned: Option<&PlannedOperation>) -> String {
    let named = request_label(number, is_retry);
    planned.map_or_else(
        || format!("{named} (liveness check)"),
        |planned| format!("{named} by client {}: {}", planned.client_index, describe_operation(planned)),
    )
}

/// Describes a request by only its number, action and session.
pub(super) fn describe_request_briefly(
    number: usize,
    is_retry: bool,
    planned: Option<&PlannedOperation>,
) -> String {
    let named = request_label(number, is_retry);
    planned.map_or_else(
        || format!("{named} (liveness check)"),
        |planned| format!("{named} ({} on {})", describe_action(planned.action), planned.session),
    )
}

fn request_label(number: usize, is_retry: bool) -> String {
    format!("request {number}{}", if is_retry { " retry" } else { "" })
}

fn describe_operation(planned: &PlannedOperation) -> String {
    let mut text = format!(
        "{} on {}, {}",
        describe_action(planned.action),
        planned.session,
        consistency_name(planned.consistency)
    );
    if let Some(durability) = durability_name(planned) {
        text.push_str(&format!(", {durability}"));
    }
    text.push_str(&format!(", causal token: {}", label_for_causal_token(planned.causal_token)));
    match planned.session_id_choice {
        SessionIdChoice::Newest => text,
        SessionIdChoice::Previous => text + ", using an earlier ID",
        SessionIdChoice::First => text + ", using the original ID",
    }
}

/// Describes a request's action with its parameters, such as `set a1` for a write to attribute 1.
pub(crate) fn describe_action(action: Action) -> String {
    match action {
        Action::Create => "create".into(),
        Action::SetAttribute { attribute_index } => format!("set a{attribute_index}"),
        Action::RemoveAttribute { attribute_index } => format!("remove a{attribute_index}"),
        Action::AddToCounter { amount } => format!("add {amount} to the counter"),
        Action::AddSetMember { member } => format!("add member m{member}"),
        Action::RemoveSetMember { member } => format!("remove member m{member}"),
        Action::Login { principal } => format!("log in p{principal}"),
        Action::LogOutEverywhere { principal } => format!("global logout of p{principal}"),
        Action::LogOutNamespace => "namespace logout".into(),
        Action::Touch => "touch".into(),
        Action::RotateId { grace_ms: 0 } => "rotate with no grace period".into(),
        Action::RotateId { grace_ms } => {
            format!("rotate with a {} grace period", format_duration_ms(grace_ms.into()))
        }
        Action::Revoke => "revoke".into(),
        Action::Read => "read".into(),
        Action::Authenticate { rpc, privileges, claim } => {
            let claim = claim.map_or(String::new(), |claim| format!(" with {claim}"));
            format!("log in {privileges}{claim} through {rpc:?}")
        }
        Action::SetClaim(claim) => format!("set {claim}"),
        Action::RemoveClaim(claim) => format!("remove {}", claim.attribute()),
        Action::SetMany(number) => format!("set a{number}, m{number} and many others"),
        Action::RemoveMany(number) => format!("remove a{number}, m{number} and many others"),
        Action::LogOutOthers { principal } => format!("logout of the other sessions of p{principal}"),
        Action::EndSession { principal } => format!("end a session of p{principal}"),
        Action::OidcLogout(claim) => format!("OIDC logout of {claim}"),
        Action::SetPolicy(policy) => describe_policy(policy),
        Action::ListSessions { principal } => format!("list the sessions of p{principal}"),
        Action::BatchRead => "batch read".into(),
        Action::Mint => "mint a token".into(),
        Action::Refresh => "refresh".into(),
        Action::Introspect => "introspect".into(),
        Action::Query(query) => format!("{query:?}"),
    }
}

fn describe_policy(policy: PlannedPolicy) -> String {
    let settings = [
        policy.idle_timeout_ms.map(|ms| format!("idle {}", format_duration_ms(ms.into()))),
        policy.absolute_timeout_ms.map(|ms| format!("absolute {}", format_duration_ms(ms.into()))),
        policy.sessions_max.map(|count| format!("session limit {count}")),
        policy.rejects_excess_logins.then(|| "reject excess logins".to_owned()),
        policy.attributes_max.map(|count| format!("attribute limit {count}")),
    ];
    format!("set the policy [{}]", settings.into_iter().flatten().collect::<Vec<_>>().join(", "))
}

/// Returns the display name of a consistency level.
pub(crate) fn consistency_name(consistency: Consistency) -> &'static str {
    match consistency {
        Consistency::LocalOne => "local_one",
        Consistency::LocalQuorum => "local_quorum",
        Consistency::EachQuorum => "each_quorum",
        Consistency::All => "all",
    }
}

/// Returns `buffered` or `synced` for a write, depending on when it is synced to disk. Returns `None` for a
/// read.
pub(crate) fn durability_name(planned: &PlannedOperation) -> Option<&'static str> {
    planned.action.is_write().then_some(match planned.durability {
        Durability::Buffered => "buffered",
        Durability::Synced => "synced",
    })
}

/// Returns a one-word label for the causal token that a request carries: `none`, `own` (this client's latest
/// token), `newest` (the latest of any client) or `forged`.
pub(crate) fn label_for_causal_token(token: CausalTokenChoice) -> &'static str {
    match token {
        CausalTokenChoice::None => "none",
        CausalTokenChoice::NewestFromThisClient => "own",
        CausalTokenChoice::NewestFromAnyClient => "newest",
        CausalTokenChoice::Forged => "forged",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::internal::plan::SessionId;

    fn planned_operation(action: Action) -> PlannedOperation {
        PlannedOperation {
            at_ms: 0,
            client_index: 2,
            session: SessionId(3),
            action,
            consistency: Consistency::LocalQuorum,
            durability: Durability::Synced,
            causal_token: CausalTokenChoice::NewestFromThisClient,
            session_id_choice: SessionIdChoice::Newest,
            is_sent_twice: false,
            timeout_ms: 1,
        }
    }

    #[test]
    fn description_includes_all_request_options() {
        let text =
            describe_request(5, true, Some(&planned_operation(Action::SetAttribute { attribute_index: 1 })));
        assert_eq!(
            text,
            "request 5 retry by client 2: set a1 on session 3, local_quorum, synced, causal token: own"
        );
        let text = describe_request(6, false, Some(&planned_operation(Action::Read)));
        assert_eq!(text, "request 6 by client 2: read on session 3, local_quorum, causal token: own");
        let rotation = Action::RotateId { grace_ms: 1_500 };
        let text = describe_request(
            7,
            false,
            Some(&PlannedOperation {
                session_id_choice: SessionIdChoice::Previous,
                ..planned_operation(rotation)
            }),
        );
        assert!(
            text.contains("rotate with a 1.5 s grace period") && text.ends_with("using an earlier ID"),
            "{text}"
        );
    }

    #[test]
    fn describes_unplanned_request_as_liveness_check() {
        assert_eq!(describe_request(70, false, None), "request 70 (liveness check)");
        assert_eq!(
            describe_request_briefly(5, false, Some(&planned_operation(Action::Revoke))),
            "request 5 (revoke on session 3)"
        );
    }
}
