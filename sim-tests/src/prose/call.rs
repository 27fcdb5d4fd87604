//! Formats planned requests as text.

use super::duration;
use crate::plan::{Action, Consistency, Durability, PlannedOperation, Shows, Token};

/// Describes a request with its client and all of its options. `planned` is `None` for requests of the
/// liveness phase, which are not in the plan.
pub(crate) fn call(number: usize, again: bool, planned: Option<&PlannedOperation>) -> String {
    let named = named(number, again);
    planned.map_or_else(
        || format!("{named} (liveness check)"),
        |planned| format!("{named} by client {}: {}", planned.client, asked(planned)),
    )
}

/// Describes a request by only its number, action and session.
pub(super) fn short(number: usize, again: bool, planned: Option<&PlannedOperation>) -> String {
    let named = named(number, again);
    planned.map_or_else(
        || format!("{named} (liveness check)"),
        |planned| format!("{named} ({} on {})", action(planned.action), planned.session),
    )
}

fn named(number: usize, again: bool) -> String {
    format!("request {number}{}", if again { " retry" } else { "" })
}

fn asked(planned: &PlannedOperation) -> String {
    let mut said =
        format!("{} on {}, {}", action(planned.action), planned.session, consistency(planned.consistency));
    if let Some(durability) = durability(planned) {
        said.push_str(&format!(", {durability}"));
    }
    said.push_str(&format!(", causal token: {}", token(planned.token)));
    match planned.shows {
        Shows::Newest => said,
        Shows::Before => said + ", using an earlier ID",
        Shows::First => said + ", using the original ID",
    }
}

/// Describes an action with its parameters, such as `set a1`.
pub(crate) fn action(action: Action) -> String {
    match action {
        Action::Create => "create".into(),
        Action::Set { field } => format!("set a{field}"),
        Action::Remove { field } => format!("remove a{field}"),
        Action::Add { amount } => format!("add {amount} to the counter"),
        Action::AddMember { member } => format!("add member m{member}"),
        Action::RemoveMember { member } => format!("remove member m{member}"),
        Action::Login { principal } => format!("log in p{principal}"),
        Action::LogOutEverywhere { principal } => format!("global logout of p{principal}"),
        Action::EndNamespace => "namespace logout".into(),
        Action::Touch => "touch".into(),
        Action::Rotate { grace_ms: 0 } => "rotate with no grace period".into(),
        Action::Rotate { grace_ms } => format!("rotate with a {} grace period", duration(grace_ms.into())),
        Action::Revoke => "revoke".into(),
        Action::Read => "read".into(),
    }
}

/// Returns the display name of a consistency level.
pub(crate) fn consistency(consistency: Consistency) -> &'static str {
    match consistency {
        Consistency::LocalOne => "local_one",
        Consistency::LocalQuorum => "local_quorum",
        Consistency::EachQuorum => "each_quorum",
        Consistency::All => "all",
    }
}

/// Returns the display name of a write's durability, or `None` for a read.
pub(crate) fn durability(planned: &PlannedOperation) -> Option<&'static str> {
    planned.action.is_write().then_some(match planned.durability {
        Durability::Buffered => "buffered",
        Durability::Synced => "synced",
    })
}

/// Returns the display name of a request's choice of causal token.
pub(crate) fn token(token: Token) -> &'static str {
    match token {
        Token::None => "none",
        Token::Own => "own",
        Token::Newest => "newest",
        Token::Forged => "forged",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::SessionId;

    fn planned(action: Action) -> PlannedOperation {
        PlannedOperation {
            at_ms: 0,
            client: 2,
            session: SessionId(3),
            action,
            consistency: Consistency::LocalQuorum,
            durability: Durability::Synced,
            token: Token::Own,
            shows: Shows::Newest,
            repeated: false,
            timeout_ms: 1,
        }
    }

    #[test]
    fn a_call_says_all_that_was_asked() {
        let said = call(5, true, Some(&planned(Action::Set { field: 1 })));
        assert_eq!(
            said,
            "request 5 retry by client 2: set a1 on session 3, local_quorum, synced, causal token: own"
        );
        let said = call(6, false, Some(&planned(Action::Read)));
        assert_eq!(said, "request 6 by client 2: read on session 3, local_quorum, causal token: own");
        let rotation = Action::Rotate { grace_ms: 1_500 };
        let said = call(7, false, Some(&PlannedOperation { shows: Shows::Before, ..planned(rotation) }));
        assert!(
            said.contains("rotate with a 1.5 s grace period") && said.ends_with("using an earlier ID"),
            "{said}"
        );
    }

    #[test]
    fn calls_without_a_plan_are_of_the_liveness_phase() {
        assert_eq!(call(70, false, None), "request 70 (liveness check)");
        assert_eq!(short(5, false, Some(&planned(Action::Revoke))), "request 5 (revoke on session 3)");
    }
}
