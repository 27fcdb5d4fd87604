//! G4: an active session ends only at its deadline, or for a cause in G1 or G2. I26 checks the rest of G4, that a
//! session on an unreachable replica is not reported as unknown.

use std::collections::BTreeSet;

use super::Invariant;
use crate::internal::plan::{NodeId, SessionId};
use crate::internal::record::{ObservedSessionState, RunEvent, SessionIdVersion};
use crate::oracle::{Oracle, SessionObservation, TrackedRequest};

/// The default lifetime of an access token, less the rounding of `exp` and the clock skew.
const TOKEN_LIFETIME_US_MIN: u64 = 298_000_000;

/// Checks that some request justifies each ended session, rejected ID and inactive token.
#[derive(Default)]
pub(crate) struct NoFalseLogoutInvariant {
    reported_reasons: BTreeSet<(SessionId, String)>,
}

impl Invariant for NoFalseLogoutInvariant {
    fn id(&self) -> &'static str {
        "G4"
    }

    fn check_event(&mut self, at_us: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        match event {
            RunEvent::EndingReported { session, reason, .. }
                if self.reported_reasons.insert((*session, reason.clone())) =>
            {
                check_reason(*session, reason, oracle)
            }
            RunEvent::RequestCompleted { operation_index, is_retry, .. } => oracle
                .request((*operation_index, *is_retry))
                .map_or(Ok(()), |request| check_rejected_id(request, oracle)),
            RunEvent::TokenIntrospected { node, issued_by, is_active: false, asked_at_us } => {
                check_inactive_token(*node, *issued_by, (*asked_at_us, at_us), oracle)
            }
            _ => Ok(()),
        }
    }

    fn check_end_of_run(&mut self, oracle: &Oracle) -> Result<(), String> {
        // A request that justified an ending while it was in flight may have been rejected since.
        self.reported_reasons.iter().try_for_each(|(session, reason)| check_reason(*session, reason, oracle))
    }
}

fn check_reason(session: SessionId, reason: &str, oracle: &Oracle) -> Result<(), String> {
    if !oracle.is_planned_session(session) || oracle.may_have_ended(session, |cause| cause == reason) {
        return Ok(());
    }
    Err(format!("{session} ended with the reason {reason}, but no request justifies that"))
}

fn check_rejected_id(request: &TrackedRequest, oracle: &Oracle) -> Result<(), String> {
    let session = request.planned_operation.session;
    let id = request.presented_session_id;
    if matches!(oracle.state_observed_by(request), Some((_, ObservedSessionState::IdRotated)))
        && oracle.writes_that_may_invalidate(session, id).next().is_none()
    {
        return Err(format!("{session} was rejected with {id}, which no request has replaced"));
    }
    Ok(())
}

fn check_inactive_token(
    node: NodeId,
    issued_by: usize,
    span_us: (u64, u64),
    oracle: &Oracle,
) -> Result<(), String> {
    let (Some((session, token)), Some(issue)) =
        (oracle.token_subject(issued_by), oracle.request((issued_by, false)))
    else {
        return Ok(());
    };
    let known: BTreeSet<_> = oracle
        .possibly_applied_writes(session)
        .filter(|write| oracle.must_node_have(node, write, span_us))
        .map(|write| write.id)
        .collect();
    let observation = SessionObservation {
        session,
        observed_session_state: &ObservedSessionState::Absent,
        presented_id: SessionIdVersion::Original,
        node: Some(node),
        // A token's expiry is the session's deadline, rounded down to a second.
        latest_read_time_us: span_us.1 + 1_000_000,
    };
    let may_have_left = oracle.changes_of_user(session).any(|change| {
        change.id.0 != token.operation_index
            && !oracle.attempts(token.operation_index).all(|login| oracle.must_follow(login, change))
    });
    if !known.contains(&(token.operation_index, false))
        || may_have_left
        || span_us.1 > issue.sent_at_us + TOKEN_LIFETIME_US_MIN
        || oracle.cluster_history().had_any_clock_fault(issue.latest_effect_us())
        || oracle.may_have_ended(session, |_| true)
        || oracle.check_observed_session_state(observation, &known).is_ok()
    {
        return Ok(());
    }
    Err(format!("{node} rejects the token from request {issued_by}, but {session} is valid"))
}
