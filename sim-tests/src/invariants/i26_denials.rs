//! I26: a session is not reported as unknown while it is live on another node, even one in an unreachable
//! region.

use std::collections::BTreeSet;

use super::Invariant;
use crate::internal::plan::{Action, CausalTokenChoice, SimulationDetailLevel};
use crate::internal::record::{ObservedSessionState, RunEvent};
use crate::oracle::{Oracle, RequestId, SessionObservation, TrackedRequest};

/// Checks that no node responds with "not found" for a session that is live on another responsive node.
///
/// A node must query its peers before it responds with "not found". While a region is unreachable, the node
/// must not give that response, because the session may exist there. It may do so only if the request has a
/// causal token and the node has all of that token's writes.
///
/// At the full level, an issued ID is on two replicas, so it must be found despite one bad node or link in its region.
/// Other writes count only if their node is responsive and no individual link has a fault.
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
        let Some(request) = request else { return Ok(()) };
        let Some((node, ObservedSessionState::Absent)) = oracle.state_observed_by(request) else {
            return Ok(());
        };
        let session = request.planned_operation.session;
        if oracle.possibly_applied_writes(session).any(|write| write.action() == Action::Revoke) {
            return Ok(());
        }
        let mut required = issued_ids_with_reachable_copy(request, at_us, oracle);
        if must_reach_responsive_nodes(request, oracle) {
            for holder in oracle.cluster_history().responsive_nodes(request.sent_at_us, at_us) {
                required.extend(oracle.local_writes_node_must_retain(
                    session,
                    holder,
                    request.sent_at_us,
                    at_us,
                ));
            }
        }
        let observation = SessionObservation {
            session,
            observed_session_state: &ObservedSessionState::Absent,
            presented_id: request.presented_session_id,
            node,
            latest_read_time_us: at_us,
        };
        oracle
            .check_observed_session_state(observation, &required)
            .map_err(|detail| format!("{detail}, and a replica stores it"))
    }
}

/// Returns the acknowledged creations and rotations whose IDs `request` must not deny, whichever node is bad.
fn issued_ids_with_reachable_copy(
    request: &TrackedRequest,
    at_us: u64,
    oracle: &Oracle,
) -> BTreeSet<RequestId> {
    let operation = request.planned_operation;
    if oracle.plan().level == SimulationDetailLevel::Core || operation.causal_token != CausalTokenChoice::None
    {
        return BTreeSet::new();
    }
    let health = oracle.cluster_health();
    let has_reachable_copy = |write: &&TrackedRequest| {
        let Some((node, _)) = write.acknowledging_node_and_time() else { return false };
        // Exception 3: a rotation succeeds even without a second copy, so it may be lost with its node.
        let is_kept_rotation = write.action().rotation_grace_ms().is_some()
            && oracle.has_applied(node, write, (request.sent_at_us, at_us));
        (write.action().is_create() || is_kept_rotation)
            && write.was_applied_before(request.sent_at_us)
            && health.must_find_issued_id(node, write.sent_at_us, at_us)
    };
    oracle
        .possibly_applied_writes(operation.session)
        .filter(has_reachable_copy)
        .map(|write| write.id)
        .collect()
}

/// Returns whether a lookup for `request` must reach every responsive node, or else report its region as unreachable.
fn must_reach_responsive_nodes(request: &TrackedRequest, oracle: &Oracle) -> bool {
    let nodes = oracle.cluster_history();
    nodes.is_network_healthy_except_region_isolation(request.sent_at_us)
        && (nodes.is_network_healthy() || request.planned_operation.causal_token == CausalTokenChoice::None)
}

#[cfg(test)]
mod tests {
    use super::super::testing::{NODES, TestRun, default_op};
    use super::*;
    use crate::internal::plan::{Fault, MinorityPolicy, NetworkPartitionMode, PlannedOperation};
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
    fn full_level_excuses_only_two_faults_or_a_serving_minority() {
        use crate::internal::record::NodeState::Down;
        let may_deny = |minority, down: &[usize], is_clogged: bool| {
            let mut run = TestRun::new(NoFalseNotFoundInvariant)
                .with_operations(&[Action::Create, Action::Read].map(default_op))
                .with_faults(&[Fault::Clog { from: NODES[0], to: NODES[1] }])
                .modify_plan(|plan| {
                    plan.level = SimulationDetailLevel::FullStack;
                    plan.shape.minority = minority;
                });
            run.ack_write(0, NODES[0]);
            for index in down {
                run.set_node_state(NODES[*index], Down);
            }
            if is_clogged {
                run.start_fault(0);
            }
            run.read(READ, NODES[3], ObservedSessionState::Absent).is_ok()
        };
        assert!(!may_deny(MinorityPolicy::Stop, &[0], false));
        assert!(!may_deny(MinorityPolicy::Stop, &[], true));
        assert!(may_deny(MinorityPolicy::Stop, &[0, 1], false));
        assert!(may_deny(MinorityPolicy::Stop, &[2], true));
        assert!(may_deny(MinorityPolicy::Serve, &[0], false));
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
