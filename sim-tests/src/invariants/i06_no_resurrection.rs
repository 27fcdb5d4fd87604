//! I6: an acknowledged revocation eventually takes effect on every node.

use super::Invariant;
use crate::internal::plan::{Action, SessionId};
use crate::internal::record::{ObservedSessionState, RunEvent};
use crate::oracle::{Oracle, TrackedRequest};

/// Checks that a session is not live on any replica at the end of the run, if its revocation was acknowledged
/// and durable. This includes replicas that had a long outage.
///
/// Each replica must also keep the session's tombstone until the session's absolute deadline.
pub(crate) struct NoResurrectionInvariant;

impl Invariant for NoResurrectionInvariant {
    fn id(&self) -> &'static str {
        "I6"
    }

    fn check_event(&mut self, _: u64, _: &RunEvent, _: &Oracle) -> Result<(), String> {
        Ok(())
    }

    fn check_end_of_run(&mut self, oracle: &Oracle) -> Result<(), String> {
        for (session, node, at_us, observed, _) in oracle.final_session_states() {
            let Some(revoke) = find_durable_revocation(oracle, session) else { continue };
            let operation = revoke.id.0;
            match observed {
                ObservedSessionState::Live(_) | ObservedSessionState::IdRotated => {
                    return Err(format!(
                        "{node} reports {session} as live at the end of the run, but request {operation} \
                         revoked it"
                    ));
                }
                ObservedSessionState::Absent
                    if oracle.earliest_absolute_deadline_us(session).is_some_and(|us| at_us < us)
                        && !oracle.may_have_policy_tombstone(session) =>
                {
                    return Err(format!(
                        "{node} has lost the revocation of {session} by request {operation}"
                    ));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn find_durable_revocation(oracle: &Oracle, session: SessionId) -> Option<&TrackedRequest> {
    let mut effects = oracle.possibly_applied_writes(session);
    effects.find(|request| {
        request.planned_operation.action == Action::Revoke && oracle.is_write_guaranteed_durable(request)
    })
}

#[cfg(test)]
mod tests {
    use super::super::testing::{NODES, TestRun, default_op, live_with, synced_op};
    use super::*;
    use crate::internal::plan::PlannedOperation;
    use crate::internal::record::{DiskLoss, RecordedSimulationPhase};

    fn run_with_crash_after_revoke(revoke: PlannedOperation) -> TestRun<NoResurrectionInvariant> {
        let mut run =
            TestRun::new(NoResurrectionInvariant).with_operations(&[synced_op(Action::Create), revoke]);
        run.ack_write(0, NODES[1])
            .ack_write(1, NODES[0])
            .crash_and_restart(NODES[0], DiskLoss::UnsyncedWrites)
            .enter_phase(RecordedSimulationPhase::ReplicaComparison);
        run
    }

    fn finish_with_state(
        mut run: TestRun<NoResurrectionInvariant>,
        observed: ObservedSessionState,
    ) -> Result<(), String> {
        run.probe(NODES[2], observed, 1).unwrap();
        run.finish()
    }

    #[test]
    fn durable_revocation_must_reach_every_replica() {
        let run = || run_with_crash_after_revoke(synced_op(Action::Revoke));
        assert!(finish_with_state(run(), live_with(|_| {})).is_err());
        assert!(finish_with_state(run(), ObservedSessionState::Absent).is_err());
        assert_eq!(finish_with_state(run(), ObservedSessionState::Revoked), Ok(()));
        let mut late = run();
        late.advance_ms(3_600_000);
        assert_eq!(finish_with_state(late, ObservedSessionState::Absent), Ok(()));
    }

    #[test]
    fn allows_live_session_after_lost_or_unacknowledged_revocation() {
        assert_eq!(
            finish_with_state(run_with_crash_after_revoke(default_op(Action::Revoke)), live_with(|_| {})),
            Ok(())
        );
        let mut run = TestRun::new(NoResurrectionInvariant)
            .with_operations(&[synced_op(Action::Create), synced_op(Action::Revoke)]);
        run.ack_write(0, NODES[1]).time_out(1).enter_phase(RecordedSimulationPhase::ReplicaComparison);
        assert_eq!(finish_with_state(run, live_with(|_| {})), Ok(()));
    }
}
