//! I7: a global logout ends all sessions of a principal, except those whose login happened on a node that had
//! already applied the logout. A namespace logout ends every existing session, and an OIDC logout ends those
//! with its claim.

use super::Invariant;
use crate::internal::plan::{NodeId, SessionId};
use crate::internal::record::{ObservedSessionState, RequestResult, RunEvent};
use crate::oracle::{Oracle, TrackedRequest};

/// Checks that logging out all sessions of a user or a namespace ends every such session that already
/// existed.
///
/// The node that acknowledged the logout must not report those sessions as live, unless a fault may have
/// erased the logout there. If the logout must have survived all faults, no replica may report them as live
/// at the end of the run. This includes sessions that the acknowledging node had never seen.
pub(crate) struct GlobalLogoutInvariant;

impl Invariant for GlobalLogoutInvariant {
    fn id(&self) -> &'static str {
        "I7"
    }

    fn check_event(&mut self, at_us: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        let (node, session, observed_session_state, from_us) = match event {
            RunEvent::RequestCompleted {
                operation_index,
                is_retry,
                result: RequestResult::Read { node, observed: observed_session_state },
            } => {
                let Some(request) = oracle.request((*operation_index, *is_retry)) else { return Ok(()) };
                (*node, request.planned_operation.session, observed_session_state, request.sent_at_us)
            }
            RunEvent::SessionProbed { node, session, observed_session_state, .. } => {
                (*node, *session, observed_session_state, oracle.earliest_probe_read_start_us(at_us))
            }
            _ => return Ok(()),
        };
        let must_know_logout = |logout: &TrackedRequest| oracle.has_applied(node, logout, (from_us, at_us));
        check_not_live_after_logout(session, node, observed_session_state, oracle, must_know_logout)
    }

    fn check_end_of_run(&mut self, oracle: &Oracle) -> Result<(), String> {
        for (session, node, _, observed, _) in oracle.final_session_states() {
            check_not_live_after_logout(session, node, observed, oracle, |logout| {
                oracle.is_write_guaranteed_durable(logout)
            })?;
        }
        Ok(())
    }
}

/// Fails if `node` reports a session as live after a logout of all of its user's sessions, or of its whole
/// namespace. Only the logouts for which `must_apply` returns `true` are checked.
fn check_not_live_after_logout(
    session: SessionId,
    node: NodeId,
    observed: &ObservedSessionState,
    oracle: &Oracle,
    must_apply: impl Fn(&TrackedRequest) -> bool,
) -> Result<(), String> {
    let ObservedSessionState::Live(content) = observed else { return Ok(()) };
    let logins = oracle.logins(session).filter(|login| login.wrote_login_of(content));
    for (logout, claim) in oracle.oidc_logouts() {
        let is_covered = |write| oracle.must_precede_cutoff(write, logout);
        let mut writers = oracle
            .possibly_applied_writes(session)
            .filter(|write| write.action().stored_claim() == Some(claim));
        if content.attributes.get(claim.attribute()) == Some(&claim.value())
            && (writers.all(is_covered) || content.login.is_some() && logins.clone().all(is_covered))
            && must_apply(logout)
        {
            let operation = logout.id.0;
            return Err(format!(
                "{node} reports {session} as live, but request {operation} logged out {claim}"
            ));
        }
    }
    for (logout, principal) in oracle.global_logouts(session) {
        let is_same_principal =
            content.login.is_some_and(|login| login.privileges.principal == Some(principal));
        if is_same_principal
            && !logins.clone().any(|login| oracle.may_have_seen(login, logout))
            && must_apply(logout)
        {
            let operation = logout.id.0;
            return Err(format!(
                "{node} reports {session} as live, but request {operation} logged out p{principal} globally"
            ));
        }
    }
    for namespace_logout in oracle.namespace_logouts() {
        if oracle.was_session_created_before(session, namespace_logout) && must_apply(namespace_logout) {
            let operation = namespace_logout.id.0;
            return Err(format!(
                "{node} reports {session} as live, but request {operation} logged out its namespace"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::testing::{NODES, TestRun, default_op, live_with, logged_in_by, synced_op};
    use super::*;
    use crate::internal::plan::{Action, PlannedOperation, Privileges};
    use crate::internal::record::{DiskLoss, RecordedSimulationPhase};

    const LOGIN: Action = Action::Login { principal: 1 };
    const GLOBAL_LOGOUT: Action = Action::LogOutEverywhere { principal: 1 };

    fn logged_in_state() -> ObservedSessionState {
        logged_in_by(1, Privileges::basic(1))
    }

    fn run_with_login() -> TestRun<GlobalLogoutInvariant> {
        let plan = [
            synced_op(Action::Create),
            synced_op(LOGIN),
            synced_op(GLOBAL_LOGOUT),
            default_op(Action::Read),
            synced_op(LOGIN),
        ];
        let mut run = TestRun::new(GlobalLogoutInvariant).with_operations(&plan);
        run.ack_write(0, NODES[0]).ack_write(1, NODES[0]);
        run
    }

    #[test]
    fn rejects_live_session_on_node_that_applied_global_logout() {
        assert!(run_with_login().ack_write(2, NODES[1]).read(3, NODES[1], logged_in_state()).is_err());
        assert_eq!(
            run_with_login().ack_write(2, NODES[1]).read(3, NODES[0], logged_in_state()),
            Ok(()),
            "another node may not have the logout yet"
        );
        assert_eq!(
            run_with_login().ack_write(2, NODES[1]).read(3, NODES[1], live_with(|_| {})),
            Ok(()),
            "an anonymous session may survive a global logout"
        );
        assert_eq!(
            run_with_login().ack_write(2, NODES[1]).crash_and_restart(NODES[1], DiskLoss::WholeDisk).read(
                3,
                NODES[1],
                logged_in_state()
            ),
            Ok(())
        );
        assert_eq!(
            run_with_login().ack_write(2, NODES[1]).ack_write(4, NODES[1]).read(
                3,
                NODES[1],
                logged_in_by(4, Privileges::basic(1))
            ),
            Ok(()),
            "a later login may survive a global logout"
        );
    }

    #[test]
    fn namespace_logout_spares_sessions_created_later() {
        let later = PlannedOperation { session: SessionId(1), ..synced_op(Action::Create) };
        let read = PlannedOperation { session: SessionId(1), ..default_op(Action::Read) };
        let plan = [
            synced_op(Action::Create),
            synced_op(Action::LogOutNamespace),
            default_op(Action::Read),
            later,
            read,
        ];
        let mut run = TestRun::new(GlobalLogoutInvariant).with_operations(&plan);
        run.ack_write(0, NODES[0]).ack_write(1, NODES[1]).ack_write(3, NODES[1]);
        assert!(run.read(2, NODES[1], live_with(|_| {})).is_err());
        assert_eq!(
            run.read(2, NODES[0], live_with(|_| {})),
            Ok(()),
            "another node may not have the logout yet"
        );
        assert_eq!(run.read(4, NODES[1], live_with(|_| {})), Ok(()));
    }

    #[test]
    fn retried_logout_ends_only_logins_before_first_request() {
        let acknowledged = RequestResult::Acknowledged { node: NODES[1] };
        let mut run = run_with_login();
        run.ack_write(2, NODES[1]).ack_write(4, NODES[1]).retry(2, acknowledged.clone()).unwrap();
        assert_eq!(
            run.read(3, NODES[1], logged_in_by(4, Privileges::basic(1))),
            Ok(()),
            "a login between a logout and its retry may survive"
        );
        let mut run = self::run_with_login();
        run.ack_write(2, NODES[1]).retry(2, acknowledged).unwrap();
        assert!(run.read(3, NODES[1], logged_in_state()).is_err());
    }

    #[test]
    fn durable_global_logout_must_reach_every_replica() {
        let finish_with_state = |run: &mut TestRun<GlobalLogoutInvariant>, shown| {
            run.enter_phase(RecordedSimulationPhase::ReplicaComparison).probe(NODES[2], shown, 1).unwrap();
            run.finish()
        };
        assert!(finish_with_state(run_with_login().ack_write(2, NODES[1]), logged_in_state()).is_err());
        assert_eq!(
            finish_with_state(run_with_login().ack_write(2, NODES[1]), ObservedSessionState::Revoked),
            Ok(())
        );
        assert_eq!(
            finish_with_state(run_with_login().time_out(2), logged_in_state()),
            Ok(()),
            "a timed-out logout may not have been applied"
        );
    }
}
