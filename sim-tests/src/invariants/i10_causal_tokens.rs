//! I10: a request with a causal token sees all writes that the token covers, or fails with `NOT_YET`.

use super::Invariant;
use crate::internal::plan::CausalTokenChoice;
use crate::internal::record::{ObservedSessionState, RunEvent};
use crate::oracle::{Oracle, SessionObservation};

/// Checks read-your-writes with causal tokens: a request that sends a token must see all writes that the
/// token includes, on any node and even after crashes.
///
/// A token includes the client's acknowledged writes, the writes whose values the client has read, and all
/// earlier writes of the node that issued the token.
pub(crate) struct CausalTokenInvariant;

impl Invariant for CausalTokenInvariant {
    fn id(&self) -> &'static str {
        "I10"
    }

    fn check_event(&mut self, at_us: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        let RunEvent::RequestCompleted { operation_index, is_retry, .. } = event else { return Ok(()) };
        let Some(request) = oracle.request((*operation_index, *is_retry)) else { return Ok(()) };
        if matches!(
            request.planned_operation.causal_token,
            CausalTokenChoice::None | CausalTokenChoice::Forged
        ) {
            return Ok(());
        }
        match oracle.state_observed_by(request) {
            None | Some((_, ObservedSessionState::MissingSomeWrites)) => Ok(()),
            Some((node, observed_session_state)) => {
                let observation = SessionObservation {
                    session: request.planned_operation.session,
                    observed_session_state,
                    presented_id: request.presented_session_id,
                    node,
                    latest_read_time_us: at_us,
                };
                oracle.check_observed_session_state(observation, &request.writes_covered_by_token)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{NODES, TestRun, default_op, live_with};
    use super::*;
    use crate::internal::plan::{Action, PlannedOperation};
    use crate::internal::record::{DiskLoss, RequestRejectionReason, RequestResult};

    const SET: Action = Action::SetAttribute { attribute_index: 1 };

    fn op_with_token(causal_token: CausalTokenChoice, action: Action) -> PlannedOperation {
        PlannedOperation { causal_token, ..default_op(action) }
    }

    fn run_with_token(token: CausalTokenChoice) -> TestRun<CausalTokenInvariant> {
        let read = op_with_token(token, Action::Read);
        let plan = [
            default_op(Action::Create),
            op_with_token(CausalTokenChoice::NewestFromThisClient, SET),
            read,
            read,
        ];
        let mut run = TestRun::new(CausalTokenInvariant).with_operations(&plan);
        run.ack_write(0, NODES[0]).ack_write(1, NODES[0]);
        run
    }

    fn up_to_date_state() -> ObservedSessionState {
        live_with(|content| drop(content.attributes.insert("a1".into(), "v1".into())))
    }

    #[test]
    fn token_read_must_see_own_writes_or_fail_with_not_yet() {
        for token in [CausalTokenChoice::NewestFromThisClient, CausalTokenChoice::NewestFromAnyClient] {
            assert!(run_with_token(token).read(2, NODES[1], live_with(|_| {})).is_err());
            assert!(run_with_token(token).read(2, NODES[1], ObservedSessionState::Absent).is_err());
            assert!(run_with_token(token).reject(2, RequestRejectionReason::NotFound).is_err());
            assert!(
                run_with_token(token)
                    .crash_and_restart(NODES[0], DiskLoss::WholeDisk)
                    .read(2, NODES[1], live_with(|_| {}))
                    .is_err()
            );
            assert_eq!(run_with_token(token).read(2, NODES[1], up_to_date_state()), Ok(()));
            assert_eq!(
                run_with_token(token).reject(2, RequestRejectionReason::ReplicaBehindCausalToken),
                Ok(())
            );
        }
        assert_eq!(run_with_token(CausalTokenChoice::None).read(2, NODES[1], live_with(|_| {})), Ok(()));
    }

    #[test]
    fn token_covers_timed_out_write_only_after_it_is_read() {
        let read = op_with_token(CausalTokenChoice::NewestFromThisClient, Action::Read);
        let plan = [default_op(Action::Create), default_op(SET), read, read];
        let mut run = TestRun::new(CausalTokenInvariant).with_operations(&plan);
        run.ack_write(0, NODES[0]).time_out(1);
        assert_eq!(run.read(2, NODES[0], live_with(|_| {})), Ok(()));
        assert_eq!(run.read(2, NODES[0], up_to_date_state()), Ok(()));
        assert!(run.read(3, NODES[1], live_with(|_| {})).is_err(), "reads must be monotonic");
    }

    #[test]
    fn token_read_may_return_newer_value() {
        let plan = [
            default_op(Action::Create),
            default_op(SET),
            default_op(SET),
            op_with_token(CausalTokenChoice::NewestFromThisClient, Action::Read),
        ];
        let mut run = TestRun::new(CausalTokenInvariant).with_operations(&plan);
        run.ack_write(0, NODES[0]).ack_write(1, NODES[0]).send(2);
        let newer = live_with(|content| drop(content.attributes.insert("a1".into(), "v2".into())));
        assert_eq!(run.read(3, NODES[1], newer), Ok(()));
        run.complete(2, RequestResult::Acknowledged { node: NODES[1] }).unwrap();
    }
}
