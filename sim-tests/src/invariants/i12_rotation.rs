//! I12: after a rotation, the new session ID is accepted and the replaced one is rejected.

use std::collections::BTreeSet;

use super::Invariant;
use crate::internal::plan::{Action, NodeId, SessionId};
use crate::internal::record::{
    ObservedSessionContent, ObservedSessionState, RequestRejectionReason, RunEvent, SessionIdVersion,
};
use crate::oracle::{Oracle, RequestId, RequestStatus, SessionIdObservation, TrackedRequest};

/// Checks that nodes accept and reject the right session IDs after a rotation, which replaces a session's ID
/// with a new one. A rotation may have a grace period, in which the old ID stays valid.
///
/// - Once the grace period has ended, a node must reject the old IDs if it applied the rotation or received a
///   causal token that includes it.
/// - If two rotations are concurrent, a rotation without a grace period wins over a rotation with one.
/// - A node may reject an ID as replaced only if some rotation may have replaced it.
/// - At the end of the run, no replica may still use an ID that a durable rotation replaced.
///   `ConvergenceInvariant` checks that all replicas have the same ID.
pub(crate) struct IdRotationInvariant;

impl Invariant for IdRotationInvariant {
    fn id(&self) -> &'static str {
        "I12"
    }

    fn check_event(&mut self, at_us: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        match event {
            RunEvent::RequestCompleted { operation_index, is_retry, .. } => {
                let request = oracle.request((*operation_index, *is_retry));
                request
                    .filter(|request| request.planned_operation.action.sends_existing_session_id())
                    .map_or(Ok(()), |request| check_response_matches_id_validity(request, at_us, oracle))
            }
            RunEvent::SessionProbed {
                node,
                session,
                observed_session_state: ObservedSessionState::Live(content),
                ..
            } => {
                let required = oracle.local_writes_node_must_retain(
                    *session,
                    *node,
                    oracle.earliest_probe_read_start_us(at_us),
                    at_us,
                );
                check_reported_session_id(*node, *session, content, &required, oracle)
            }
            _ => Ok(()),
        }
    }

    fn check_end_of_run(&mut self, oracle: &Oracle) -> Result<(), String> {
        for (session, node, _, observed, _) in oracle.final_session_states() {
            if let ObservedSessionState::Live(content) = observed {
                check_reported_session_id(node, session, content, &oracle.durable_writes(session), oracle)?;
            }
        }
        Ok(())
    }
}

/// Checks that a node was right to accept or reject the session ID that `request` sent.
fn check_response_matches_id_validity(
    request: &TrackedRequest,
    at_us: u64,
    oracle: &Oracle,
) -> Result<(), String> {
    let session = request.planned_operation.session;
    let observation = SessionIdObservation {
        session,
        presented_id: request.presented_session_id,
        request_time_span_us: (request.sent_at_us, at_us),
    };
    match &request.status {
        RequestStatus::Read(node, ObservedSessionState::Live(content)) => {
            let mut node_writes = writes_required_on_node(request, *node, at_us, oracle);
            node_writes.extend(oracle.writes_visible_to_quorum(request, *node));
            let accepted = oracle.check_id_may_be_accepted(observation, &node_writes);
            accepted.map_err(|detail| format!("{node}: {detail}"))?;
            check_reported_session_id(*node, session, content, &node_writes, oracle)
        }
        // Skip retries, because a node responds to a retry with the result of the first request.
        RequestStatus::Acknowledged(node) | RequestStatus::AppliedWithoutQuorumOn(node)
            if !request.id.1 && !may_target_already_revoked_session(request, oracle) =>
        {
            let accepted = oracle.check_id_may_be_accepted(
                observation,
                &writes_required_on_node(request, *node, at_us, oracle),
            );
            accepted.map_err(|detail| format!("{node} applied request {}: {detail}", request.id.0))
        }
        RequestStatus::Read(_, ObservedSessionState::IdRotated)
        | RequestStatus::Rejected(RequestRejectionReason::IdRotated) => {
            oracle.check_id_may_be_rejected(observation)
        }
        RequestStatus::Rejected(RequestRejectionReason::SessionIdAlreadyRotatedOnce) => {
            oracle.check_id_may_have_been_rotated(session, request.presented_session_id)
        }
        _ => Ok(()),
    }
}

/// Returns the writes that `node` must have when it serves `request`: the node's own earlier writes, and
/// those that the request's causal token covers.
fn writes_required_on_node(
    request: &TrackedRequest,
    node: NodeId,
    at_us: u64,
    oracle: &Oracle,
) -> BTreeSet<RequestId> {
    let mut writes = oracle.local_writes_node_must_retain(
        request.planned_operation.session,
        node,
        request.sent_at_us,
        at_us,
    );
    writes.extend(&request.writes_covered_by_token);
    writes
}

/// Returns whether `request` revokes a session that another request may already have revoked. A repeated
/// revocation succeeds even with an outdated session ID, because a revoked session no longer stores its IDs.
fn may_target_already_revoked_session(request: &TrackedRequest, oracle: &Oracle) -> bool {
    let is_revoke = |request: &TrackedRequest| request.planned_operation.action == Action::Revoke;
    let session = request.planned_operation.session;
    is_revoke(request)
        && (oracle.may_have_ended_without_revoke(session)
            || oracle
                .possibly_applied_writes(session)
                .any(|other| is_revoke(other) && other.id.0 != request.id.0))
}

/// Checks that the session ID that `node` reported in `content` can be the session's current ID. Does nothing
/// if the node reported no ID.
fn check_reported_session_id(
    node: NodeId,
    session: SessionId,
    content: &ObservedSessionContent,
    required: &BTreeSet<RequestId>,
    oracle: &Oracle,
) -> Result<(), String> {
    let current = content.current_id.filter(|_| oracle.is_planned_session(session));
    let check = |id: SessionIdVersion| oracle.check_session_id_may_be_current(session, id, required);
    current.map_or(Ok(()), check).map_err(|detail| format!("{node}: {detail}"))
}

#[cfg(test)]
mod tests {
    use super::super::testing::{NODES, TestRun, default_op, live_with, synced_op};
    use super::*;
    use crate::internal::plan::{CausalTokenChoice, PlannedOperation};
    use crate::internal::record::{DiskLoss, RecordedSimulationPhase, RequestResult};

    const ORIGINAL_ID: SessionIdVersion = SessionIdVersion::Original;
    const ROTATE_WITHOUT_GRACE: Action = Action::RotateId { grace_ms: 0 };
    const ROTATE_WITH_GRACE: Action = Action::RotateId { grace_ms: 1_000 };

    /// Returns a run whose session was created on node 0. Operations 1 and 2 are rotations, 3 is a read, 4 is
    /// a touch, and 5 is a read with a causal token.
    fn run_with_rotations(first: Action, second: Action) -> TestRun<IdRotationInvariant> {
        let read = default_op(Action::Read);
        let by_token = PlannedOperation { causal_token: CausalTokenChoice::NewestFromAnyClient, ..read };
        let touch = default_op(Action::Touch);
        let plan = [synced_op(Action::Create), synced_op(first), synced_op(second), read, touch, by_token];
        let mut run = TestRun::new(IdRotationInvariant).with_operations(&plan);
        run.ack_write(0, NODES[0]);
        run
    }

    fn live_with_id(id: SessionIdVersion) -> ObservedSessionState {
        live_with(|content| content.current_id = Some(id))
    }

    fn live_with_unknown_id() -> ObservedSessionState {
        live_with(|_| {})
    }

    #[test]
    fn node_with_rotation_must_not_accept_id_replaced_without_grace() {
        let rotated_once = || {
            let mut run = run_with_rotations(ROTATE_WITHOUT_GRACE, ROTATE_WITHOUT_GRACE);
            run.ack_write(1, NODES[0]);
            run
        };
        assert!(rotated_once().read(3, NODES[0], live_with_unknown_id()).unwrap_err().contains("request 1"));
        assert!(
            rotated_once().execute(4, RequestResult::Acknowledged { node: NODES[0] }).is_err(),
            "a write with the replaced ID must be a violation"
        );
        assert!(
            rotated_once().read(5, NODES[1], live_with_unknown_id()).is_err(),
            "a read whose token covers the rotation must reject the old ID"
        );
        assert_eq!(
            rotated_once().read(3, NODES[1], live_with_unknown_id()),
            Ok(()),
            "another node may not have the rotation yet"
        );
        assert_eq!(rotated_once().read(3, NODES[0], ObservedSessionState::IdRotated), Ok(()));
        assert_eq!(rotated_once().reject(3, RequestRejectionReason::IdRotated), Ok(()));
        assert_eq!(
            rotated_once().present_id(SessionIdVersion::FromRotation(1)).read(
                3,
                NODES[0],
                live_with_id(SessionIdVersion::FromRotation(1))
            ),
            Ok(())
        );
        assert_eq!(
            rotated_once().crash_and_restart(NODES[0], DiskLoss::WholeDisk).read(
                3,
                NODES[0],
                live_with_unknown_id()
            ),
            Ok(()),
            "a node that lost its disk may accept the old ID"
        );
        let mut began_before = run_with_rotations(ROTATE_WITHOUT_GRACE, ROTATE_WITHOUT_GRACE);
        began_before.send(3).ack_write(1, NODES[0]);
        assert_eq!(
            began_before
                .complete(3, RequestResult::Read { node: NODES[0], observed: live_with_unknown_id() }),
            Ok(())
        );
    }

    #[test]
    fn rotation_without_grace_invalidates_all_earlier_ids() {
        let rotated_twice = || {
            let mut run = run_with_rotations(ROTATE_WITH_GRACE, ROTATE_WITHOUT_GRACE);
            run.ack_write(1, NODES[0]).present_id(SessionIdVersion::FromRotation(1)).ack_write(2, NODES[0]);
            run
        };
        for replaced_id in [ORIGINAL_ID, SessionIdVersion::FromRotation(1)] {
            assert!(
                rotated_twice().present_id(replaced_id).read(3, NODES[0], live_with_unknown_id()).is_err()
            );
            assert!(rotated_twice().probe(NODES[0], live_with_id(replaced_id), 1).is_err());
        }
        assert_eq!(
            rotated_twice().present_id(SessionIdVersion::FromRotation(2)).read(
                3,
                NODES[0],
                live_with_id(SessionIdVersion::FromRotation(2))
            ),
            Ok(())
        );
    }

    #[test]
    fn old_id_is_valid_only_during_grace_period() {
        let rotated_once = || {
            let mut run = run_with_rotations(ROTATE_WITH_GRACE, ROTATE_WITH_GRACE);
            run.ack_write(1, NODES[0]);
            run
        };
        assert_eq!(rotated_once().read(3, NODES[0], live_with_unknown_id()), Ok(()));
        assert_eq!(rotated_once().execute(4, RequestResult::Acknowledged { node: NODES[0] }), Ok(()));
        assert!(
            rotated_once()
                .read(3, NODES[0], ObservedSessionState::IdRotated)
                .unwrap_err()
                .contains("before that ID's grace")
        );
        assert!(rotated_once().advance_ms(2_000).read(3, NODES[0], live_with_unknown_id()).is_err());
        assert_eq!(
            rotated_once().advance_ms(2_000).read(3, NODES[0], ObservedSessionState::IdRotated),
            Ok(())
        );
        assert_eq!(rotated_once().reject(2, RequestRejectionReason::SessionIdAlreadyRotatedOnce), Ok(()));
        assert!(
            rotated_once().probe(NODES[0], live_with_id(ORIGINAL_ID), 1).is_err(),
            "an ID in its grace period must not be the current ID"
        );
    }

    #[test]
    fn concurrent_rotation_without_grace_wins() {
        let raced = |first, second, winner| {
            let mut run = run_with_rotations(first, second);
            run.ack_write(1, NODES[0])
                .ack_write(2, NODES[3])
                .enter_phase(RecordedSimulationPhase::ReplicaComparison);
            run.probe(NODES[1], live_with_id(winner), 1)?;
            run.finish()
        };
        for winner in [1, 2] {
            assert_eq!(
                raced(ROTATE_WITHOUT_GRACE, ROTATE_WITHOUT_GRACE, SessionIdVersion::FromRotation(winner)),
                Ok(()),
                "either rotation may win"
            );
            assert_eq!(
                raced(ROTATE_WITH_GRACE, ROTATE_WITH_GRACE, SessionIdVersion::FromRotation(winner)),
                Ok(()),
                "either rotation may win"
            );
        }
        assert_eq!(raced(ROTATE_WITHOUT_GRACE, ROTATE_WITH_GRACE, SessionIdVersion::FromRotation(1)), Ok(()));
        assert!(raced(ROTATE_WITHOUT_GRACE, ROTATE_WITH_GRACE, SessionIdVersion::FromRotation(2)).is_err());
        assert!(raced(ROTATE_WITH_GRACE, ROTATE_WITH_GRACE, ORIGINAL_ID).is_err());
        assert!(
            raced(ROTATE_WITHOUT_GRACE, ROTATE_WITHOUT_GRACE, SessionIdVersion::FromRotation(4))
                .unwrap_err()
                .contains("no request generated")
        );
    }

    #[test]
    fn rotation_applied_twice_must_not_win_over_later_rotation() {
        let mut run = run_with_rotations(ROTATE_WITHOUT_GRACE, ROTATE_WITHOUT_GRACE);
        run.ack_write(1, NODES[0]).retry(1, RequestResult::Acknowledged { node: NODES[3] }).unwrap();
        run.present_id(SessionIdVersion::FromRotation(1))
            .ack_write(2, NODES[0])
            .enter_phase(RecordedSimulationPhase::ReplicaComparison);
        run.probe(NODES[1], live_with_id(SessionIdVersion::FromRotation(1)), 1).unwrap();
        assert!(run.finish().is_err());
    }

    #[test]
    fn unreplaced_id_must_not_be_reported_as_rotated() {
        for reported in [ObservedSessionState::IdRotated, ObservedSessionState::Absent] {
            assert_eq!(
                run_with_rotations(ROTATE_WITHOUT_GRACE, ROTATE_WITHOUT_GRACE)
                    .read(3, NODES[0], reported.clone())
                    .is_err(),
                reported == ObservedSessionState::IdRotated
            );
        }
        assert!(
            run_with_rotations(ROTATE_WITHOUT_GRACE, ROTATE_WITHOUT_GRACE)
                .reject(4, RequestRejectionReason::IdRotated)
                .is_err()
        );
        assert!(
            run_with_rotations(ROTATE_WITHOUT_GRACE, ROTATE_WITHOUT_GRACE)
                .reject(1, RequestRejectionReason::SessionIdAlreadyRotatedOnce)
                .is_err()
        );
        let mut rejected = run_with_rotations(ROTATE_WITHOUT_GRACE, ROTATE_WITHOUT_GRACE);
        rejected.reject(1, RequestRejectionReason::Unavailable).unwrap();
        assert!(
            rejected.reject(4, RequestRejectionReason::IdRotated).is_err(),
            "a rejected rotation must not replace the ID"
        );
        let mut unknown = run_with_rotations(ROTATE_WITHOUT_GRACE, ROTATE_WITHOUT_GRACE);
        unknown.time_out(1);
        assert_eq!(unknown.reject(4, RequestRejectionReason::IdRotated), Ok(()));
        let mut after = run_with_rotations(ROTATE_WITHOUT_GRACE, ROTATE_WITHOUT_GRACE);
        after.ack_write(1, NODES[0]).present_id(SessionIdVersion::FromRotation(1));
        assert!(
            after.read(3, NODES[0], ObservedSessionState::IdRotated).is_err(),
            "an earlier rotation must not replace a later ID"
        );
    }
}
