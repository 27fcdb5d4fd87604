//! I27: once the replicas agree, a principal has no more live sessions than the policy allows.

use std::collections::BTreeMap;

use super::Invariant;
use crate::internal::plan::{NodeId, SessionId};
use crate::internal::record::{ObservedSessionState, RunEvent};
use crate::oracle::Oracle;

/// Checks that, at the end of the run, no user (principal) has more live sessions on any node than the policy
/// allows.
///
/// During a network partition, a user can log in up to the limit in each region. After the partition heals,
/// only the newest logins remain live.
///
/// A session is not counted if a disk failure may have erased its login, because the session may then be
/// missing from the list that enforces the limit.
pub(crate) struct SessionsPerPrincipalInvariant;

impl Invariant for SessionsPerPrincipalInvariant {
    fn id(&self) -> &'static str {
        "I27"
    }

    fn check_event(&mut self, _: u64, _: &RunEvent, _: &Oracle) -> Result<(), String> {
        Ok(())
    }

    fn check_end_of_run(&mut self, oracle: &Oracle) -> Result<(), String> {
        let Some(allowed) = oracle.final_session_limit() else { return Ok(()) };
        let mut live: BTreeMap<(NodeId, String), Vec<SessionId>> = BTreeMap::new();
        for (session, node, _, observed, _) in oracle.final_session_states() {
            let ObservedSessionState::Live(content) = observed else { continue };
            let Some(principal) = &content.principal else { continue };
            if oracle
                .logins(session)
                .any(|login| login.wrote_login_of(content) && oracle.is_write_guaranteed_durable(login))
            {
                live.entry((node, principal.clone())).or_default().push(session);
            }
        }
        match live.into_iter().find(|(_, sessions)| sessions.len() as u64 > allowed) {
            Some(((node, principal), sessions)) => Err(format!(
                "{node} reports {} live sessions of {principal}, but the policy allows {allowed}: \
                 {sessions:?}",
                sessions.len()
            )),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{NODES, TestRun, logged_in_by, synced_op};
    use super::*;
    use crate::internal::plan::{Action, PlannedOperation, Privileges};
    use crate::internal::record::RecordedSimulationPhase;

    const LOGIN: Action = Action::Login { principal: 1 };

    fn logged_in_state() -> ObservedSessionState {
        logged_in_by(3, Privileges::basic(1))
    }

    /// Finishes a run in which a principal logged in to two sessions. Node 1 reports the first as live, and
    /// the other as `second`.
    fn finish_with_two_sessions(allowed: Option<u64>, second: ObservedSessionState) -> Result<(), String> {
        let other = |action| PlannedOperation { session: SessionId(1), ..synced_op(action) };
        let plan = [synced_op(Action::Create), synced_op(LOGIN), other(Action::Create), other(LOGIN)];
        let run = TestRun::new(SessionsPerPrincipalInvariant).with_operations(&plan);
        let mut run = run.modify_plan(|plan| plan.shape.sessions_per_principal_max = allowed);
        run.ack_write(0, NODES[0]).ack_write(1, NODES[0]).ack_write(2, NODES[0]).ack_write(3, NODES[0]);
        run.enter_phase(RecordedSimulationPhase::ReplicaComparison)
            .probe(NODES[1], logged_in_by(1, Privileges::basic(1)), 1)
            .unwrap();
        let node = NODES[1];
        let session = SessionId(1);
        run.record(RunEvent::SessionProbed { node, session, observed_session_state: second, state_hash: 2 })
            .unwrap();
        run.finish()
    }

    #[test]
    fn enforces_session_limit_after_convergence() {
        assert!(
            finish_with_two_sessions(Some(1), logged_in_state())
                .unwrap_err()
                .contains("2 live sessions of p1")
        );
        assert_eq!(finish_with_two_sessions(Some(1), ObservedSessionState::Revoked), Ok(()));
        assert_eq!(finish_with_two_sessions(Some(2), logged_in_state()), Ok(()));
        assert_eq!(finish_with_two_sessions(None, logged_in_state()), Ok(()));
    }
}
