//! I26: a session is not reported as unknown while it is live on another node, even one in an unreachable
//! region.

use std::collections::BTreeSet;

use super::Invariant;
use crate::internal::plan::{Action, CausalTokenChoice};
use crate::internal::record::{ObservedSessionState, RunEvent};
use crate::oracle::{Oracle, RequestId, SessionObservation, TrackedRequest};

/// Checks that no node responds with "not found" for a session that is live on another responsive node.
///
/// A node must query its peers before it responds with "not found". While a region is unreachable, the node
/// must not give that response, because the session may exist there. It may do so only if the request has a
/// causal token and the node has all of that token's writes.
///
/// The check is skipped during faults on individual links, because the queried peer may then lack the latest
/// writes of its own region.
pub(crate) struct NoFalseNotFoundInvariant;

impl Invariant for NoFalseNotFoundInvariant {
    fn id(&self) -> &'static str {
        "I26"
    }

    fn check_event(&mut self, at_us: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        let RunEvent::RequestCompleted { operation_index, is_retry, .. } = event else { return Ok(()) };
        let request = oracle
            .request((*operation_index, *is_retry))
            .filter(|request| request.planned_operation.action.sends_existing_session_id());
        let Some(request) = request.filter(|request| is_not_found_response_checkable(request, oracle)) else {
            return Ok(());
        };
        let Some((node, ObservedSessionState::Absent)) = oracle.state_observed_by(request) else {
            return Ok(());
        };
        let session = request.planned_operation.session;
        let holders = oracle.cluster_history().responsive_nodes(request.sent_at_us, at_us);
        let required: BTreeSet<RequestId> = holders
            .flat_map(|holder| {
                oracle.local_writes_node_must_retain(session, holder, request.sent_at_us, at_us)
            })
            .collect();
        let observation = SessionObservation {
            session,
            observed_session_state: &ObservedSessionState::Absent,
            presented_id: request.presented_session_id,
            node,
            latest_read_time_us: at_us,
        };
        oracle
            .check_observed_session_state(observation, &required)
            .map_err(|detail| format!("{detail}, and a running node stores it"))
    }
}

/// Returns whether the invariant applies to a "not found" response to `request`. It does not if individual
/// links had faults, or the session may have been logged out.
fn is_not_found_response_checkable(request: &TrackedRequest, oracle: &Oracle) -> bool {
    let nodes = oracle.cluster_history();
    let is_revoke = |other: &TrackedRequest| other.planned_operation.action == Action::Revoke;
    nodes.is_network_healthy_except_region_isolation(request.sent_at_us)
        && (nodes.is_network_healthy() || request.planned_operation.causal_token == CausalTokenChoice::None)
        && !oracle.possibly_applied_writes(request.planned_operation.session).any(is_revoke)
}

#[cfg(test)]
mod tests {
    use super::super::testing::{NODES, TestRun, default_op};
    use super::*;
    use crate::internal::plan::{Fault, NetworkPartitionMode, PlannedOperation};
    use crate::internal::record::{RequestRejectionReason, SessionIdVersion};

    const READ: usize = 1;
    const READ_WITH_TOKEN: usize = 2;
    const ROTATE: usize = 3;
    const REVOKE: usize = 4;
    const TOUCH: usize = 5;

    /// Returns a run whose session was created on node 0, 20 seconds after the start.
    fn run_with_faults(faults: &[Fault]) -> TestRun<NoFalseNotFoundInvariant> {
        let read = default_op(Action::Read);
        let by_token = PlannedOperation { causal_token: CausalTokenChoice::NewestFromThisClient, ..read };
        let rotate = default_op(Action::RotateId { grace_ms: 0 });
        let plan = [
            default_op(Action::Create),
            read,
            by_token,
            rotate,
            default_op(Action::Revoke),
            default_op(Action::Touch),
        ];
        let mut run = TestRun::new(NoFalseNotFoundInvariant).with_operations(&plan).with_faults(faults);
        run.advance_ms(20_000).ack_write(0, NODES[0]);
        run
    }

    #[test]
    fn rejects_not_found_for_session_live_on_another_node() {
        assert!(
            run_with_faults(&[])
                .read(READ, NODES[3], ObservedSessionState::Absent)
                .unwrap_err()
                .contains("node 3")
        );
        assert!(
            run_with_faults(&[]).reject(TOUCH, RequestRejectionReason::NotFound).is_err(),
            "a false not-found on a write must be a violation"
        );
        assert_eq!(
            run_with_faults(&[]).reject(READ, RequestRejectionReason::ReplicaBehindCausalToken),
            Ok(()),
            "a pending causal token must not count as a denial"
        );
        let mut revoked = run_with_faults(&[]);
        revoked.ack_write(REVOKE, NODES[0]);
        assert_eq!(
            revoked.read(READ, NODES[3], ObservedSessionState::Absent),
            Ok(()),
            "a revoked session may be reported as not found"
        );
    }

    #[test]
    fn rejects_not_found_for_newly_rotated_id() {
        let mut rotated = run_with_faults(&[]);
        rotated.ack_write(ROTATE, NODES[0]).present_id(SessionIdVersion::FromRotation(ROTATE));
        assert!(rotated.read(READ, NODES[3], ObservedSessionState::Absent).is_err());
    }

    #[test]
    fn applies_during_region_isolation_but_not_link_faults() {
        let mut isolated =
            run_with_faults(&[Fault::RegionCut { region: 0, cut: NetworkPartitionMode::Drop }]);
        isolated.start_fault(0);
        assert!(isolated.read(READ, NODES[3], ObservedSessionState::Absent).is_err());
        assert_eq!(
            isolated.read(READ_WITH_TOKEN, NODES[3], ObservedSessionState::Absent),
            Ok(()),
            "a read with a causal token may report not found"
        );
        let mut clogged = run_with_faults(&[Fault::Clog { from: NODES[0], to: NODES[3] }]);
        clogged.start_fault(0);
        assert_eq!(clogged.read(READ, NODES[3], ObservedSessionState::Absent), Ok(()));
        clogged.end_fault(0).advance_ms(1_000);
        assert_eq!(
            clogged.read(READ, NODES[3], ObservedSessionState::Absent),
            Ok(()),
            "the check must be skipped while links recover"
        );
        assert!(clogged.advance_ms(20_000).read(READ, NODES[3], ObservedSessionState::Absent).is_err());
    }

    #[test]
    fn allows_not_found_if_storing_node_is_unresponsive() {
        use crate::internal::record::NodeState::{Down, Paused, Up};
        for state in [Down, Paused] {
            let mut run = run_with_faults(&[]);
            run.set_node_state(NODES[0], state);
            assert_eq!(run.read(READ, NODES[3], ObservedSessionState::Absent), Ok(()), "{state:?}");
            run.set_node_state(NODES[0], Up).advance_ms(1_000);
            assert_eq!(
                run.read(READ, NODES[3], ObservedSessionState::Absent),
                Ok(()),
                "{state:?}, a moment ago"
            );
        }
    }
}
