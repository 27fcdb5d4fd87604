//! I11: a request with a forged causal token fails with `NOT_YET`, and the token has no other effect.

use super::Invariant;
use crate::internal::plan::CausalTokenChoice;
use crate::internal::record::{RequestRejectionReason, RequestResult, RunEvent};
use crate::oracle::Oracle;

/// Checks that no request with a forged causal token is served. The other invariants check that such a token
/// does not affect other requests.
pub(crate) struct ForgedTokenInvariant;

impl Invariant for ForgedTokenInvariant {
    fn id(&self) -> &'static str {
        "I11"
    }

    fn check_event(&mut self, _: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        let RunEvent::RequestCompleted { operation_index, is_retry, result } = event else { return Ok(()) };
        let Some(request) = oracle.request((*operation_index, *is_retry)) else { return Ok(()) };
        let was_served = match result {
            RequestResult::Acknowledged { .. }
            | RequestResult::AppliedButUnconfirmed { .. }
            | RequestResult::Read { .. }
            | RequestResult::Succeeded => true,
            RequestResult::Rejected(rejection) => matches!(rejection, RequestRejectionReason::AlreadyExists),
            RequestResult::OutcomeUnknown => false,
        };
        if request.planned_operation.causal_token == CausalTokenChoice::Forged && was_served {
            return Err(format!("request {operation_index} was served although its causal token was forged"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{NODES, TestRun, default_op, live_with};
    use super::*;
    use crate::internal::plan::{Action, PlannedOperation};

    #[test]
    fn rejects_served_request_with_forged_token() {
        let forged =
            |action| PlannedOperation { causal_token: CausalTokenChoice::Forged, ..default_op(action) };
        let plan = [default_op(Action::Create), forged(Action::Read), forged(Action::Touch)];
        let mut run = TestRun::new(ForgedTokenInvariant).with_operations(&plan);
        run.ack_write(0, NODES[0]);
        assert_eq!(run.reject(1, RequestRejectionReason::ReplicaBehindCausalToken), Ok(()));
        assert_eq!(run.execute(2, RequestResult::OutcomeUnknown), Ok(()));
        assert!(run.read(1, NODES[0], live_with(|_| {})).is_err());
        assert!(run.execute(2, RequestResult::Acknowledged { node: NODES[0] }).is_err());
    }
}
