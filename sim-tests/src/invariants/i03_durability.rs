//! I3: an acknowledged write survives the failures that its durability and consistency level cover.

use super::Invariant;
use crate::internal::plan::{Action, CausalTokenChoice, NodeId};
use crate::internal::record::{ObservedSessionState, RecordedSimulationPhase, RunEvent, SessionIdVersion};
use crate::oracle::{Oracle, RequestId, RequestStatus, SessionObservation, TrackedRequest};

/// Checks that a node's reads reflect the writes that it acknowledged, unless a fault may have destroyed
/// those writes.
///
/// At the end of the run, every replica must have every durable write. Each returned value must have been
/// written by some request. Revocations are checked separately, by `RevocationPermanenceInvariant` and
/// `NoResurrectionInvariant`.
pub(crate) struct DurabilityInvariant;

impl Invariant for DurabilityInvariant {
    fn id(&self) -> &'static str {
        "I3"
    }

    fn check_event(&mut self, at_us: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        match event {
            RunEvent::RequestCompleted { operation_index, is_retry, .. } => {
                let request = oracle
                    .request((*operation_index, *is_retry))
                    .filter(|request| request.planned_operation.causal_token != CausalTokenChoice::Forged);
                let Some(request) = request else { return Ok(()) };
                let RequestStatus::Read(node, observed_session_state) = &request.status else {
                    return Ok(());
                };
                let observation = SessionObservation {
                    session: request.planned_operation.session,
                    observed_session_state,
                    presented_id: request.presented_session_id,
                    node: Some(*node),
                    latest_read_time_us: at_us,
                };
                check_local_writes_visible(observation, *node, request.sent_at_us, oracle)
            }
            RunEvent::SessionProbed { node, session, observed_session_state, state_hash }
                if oracle.phase() != RecordedSimulationPhase::ReplicaComparison =>
            {
                // After rebalancing, a node may have deleted the partitions that moved to other nodes.
                if *state_hash == 0 && oracle.cluster_history().may_have_rebalanced() {
                    return Ok(());
                }
                let observation = SessionObservation {
                    session: *session,
                    observed_session_state,
                    presented_id: SessionIdVersion::Original,
                    node: Some(*node),
                    latest_read_time_us: at_us,
                };
                check_local_writes_visible(
                    observation,
                    *node,
                    oracle.earliest_probe_read_start_us(at_us),
                    oracle,
                )
            }
            _ => Ok(()),
        }
    }

    fn check_end_of_run(&mut self, oracle: &Oracle) -> Result<(), String> {
        for (session, node, latest_read_time_us, observed_session_state, _) in oracle.final_session_states() {
            let required =
                oracle.durable_writes(session).into_iter().filter(|id| !is_revoke_request(oracle, *id));
            let observation = SessionObservation {
                session,
                observed_session_state,
                presented_id: SessionIdVersion::Original,
                node: Some(node),
                latest_read_time_us,
            };
            oracle.check_observed_session_state(observation, &required.collect())?;
        }
        Ok(())
    }
}

/// Checks that an observed session state reflects the writes that `node` itself applied before `from_us`.
/// Revocations are not checked.
fn check_local_writes_visible(
    observation: SessionObservation<'_>,
    node: NodeId,
    from_us: u64,
    oracle: &Oracle,
) -> Result<(), String> {
    if *observation.observed_session_state == ObservedSessionState::MissingSomeWrites {
        return Ok(());
    }
    let local_writes = oracle.local_writes_node_must_retain(
        observation.session,
        node,
        from_us,
        observation.latest_read_time_us,
    );
    oracle.check_observed_session_state(
        observation,
        &local_writes.into_iter().filter(|id| !is_revoke_request(oracle, *id)).collect(),
    )
}

fn is_revoke_request(oracle: &Oracle, id: RequestId) -> bool {
    let has_revoke_action = |request: &TrackedRequest| request.planned_operation.action == Action::Revoke;
    oracle.request(id).is_some_and(has_revoke_action)
}

#[cfg(test)]
mod tests {
    use super::super::testing::{NODES, TestRun, default_op, live_with, synced_op};
    use super::*;
    use crate::internal::plan::{Consistency, Fault, PlannedOperation};
    use crate::internal::record::{DiskLoss, NodeState, RequestResult};

    const SET: Action = Action::SetAttribute { attribute_index: 1 };

    fn run_with_plan(write: PlannedOperation) -> TestRun<DurabilityInvariant> {
        TestRun::new(DurabilityInvariant).with_operations(&[
            synced_op(Action::Create),
            write,
            default_op(Action::Read),
        ])
    }

    fn run_with_session(write: PlannedOperation) -> TestRun<DurabilityInvariant> {
        let mut run = run_with_plan(write);
        run.ack_write(0, NODES[0]);
        run
    }

    fn live_with_value(value: &str) -> ObservedSessionState {
        live_with(|content| drop(content.attributes.insert("a1".into(), value.into())))
    }

    fn finish_with_state(
        run: &mut TestRun<DurabilityInvariant>,
        observed: ObservedSessionState,
    ) -> Result<(), String> {
        run.enter_phase(RecordedSimulationPhase::ReplicaComparison).probe(NODES[1], observed, 1).unwrap();
        run.finish()
    }

    #[test]
    fn crash_may_lose_recent_buffered_write_but_not_synced_write() {
        for (write, must_survive) in [(synced_op(SET), true), (default_op(SET), false)] {
            let mut run = run_with_session(write);
            run.ack_write(1, NODES[0]).crash_and_restart(NODES[0], DiskLoss::UnsyncedWrites);
            assert_eq!(run.read(2, NODES[0], live_with(|_| {})).is_err(), must_survive);
            assert_eq!(finish_with_state(&mut run, live_with_value("v1")), Ok(()));
            assert_eq!(finish_with_state(&mut run, live_with(|_| {})).is_err(), must_survive);
        }
    }

    #[test]
    fn buffered_write_survives_crash_after_sync_interval() {
        let mut run = run_with_session(default_op(SET));
        run.ack_write(1, NODES[0]).advance_ms(1_000).crash_and_restart(NODES[0], DiskLoss::UnsyncedWrites);
        assert!(finish_with_state(&mut run, live_with(|_| {})).is_err());
    }

    #[test]
    fn buffered_write_may_be_lost_after_disk_error_or_pause() {
        let mut run = run_with_plan(default_op(SET)).with_faults(&[Fault::DiskError { node: NODES[0] }]);
        run.ack_write(0, NODES[0])
            .start_fault(0)
            .ack_write(1, NODES[0])
            .advance_ms(1_000)
            .crash_and_restart(NODES[0], DiskLoss::UnsyncedWrites);
        assert_eq!(finish_with_state(&mut run, live_with(|_| {})), Ok(()));
        let mut run = self::run_with_session(default_op(SET));
        run.ack_write(1, NODES[0])
            .set_node_state(NODES[0], NodeState::Paused)
            .advance_ms(1_000)
            .crash_and_restart(NODES[0], DiskLoss::UnsyncedWrites);
        assert_eq!(finish_with_state(&mut run, live_with(|_| {})), Ok(()));
    }

    #[test]
    fn disk_loss_may_lose_local_one_write_but_not_quorum_write() {
        for (consistency, must_survive) in [(Consistency::LocalOne, false), (Consistency::LocalQuorum, true)]
        {
            let mut run = run_with_session(PlannedOperation { consistency, ..synced_op(SET) });
            run.ack_write(1, NODES[0]).advance_ms(1_000).crash_and_restart(NODES[0], DiskLoss::WholeDisk);
            assert_eq!(finish_with_state(&mut run, live_with(|_| {})).is_err(), must_survive);
        }
        let mut run =
            run_with_session(PlannedOperation { consistency: Consistency::LocalQuorum, ..synced_op(SET) });
        run.ack_write(1, NODES[0])
            .crash_and_restart(NODES[0], DiskLoss::WholeDisk)
            .crash_and_restart(NODES[1], DiskLoss::WholeDisk);
        assert_eq!(
            finish_with_state(&mut run, live_with(|_| {})),
            Ok(()),
            "a write may be lost if a majority loses its disks"
        );
    }

    #[test]
    fn timed_out_write_may_be_visible_but_rejected_write_may_not() {
        let mut unknown = run_with_session(default_op(SET));
        unknown.time_out(1);
        assert_eq!(finish_with_state(&mut unknown, live_with_value("v1")), Ok(()));
        assert_eq!(finish_with_state(&mut unknown, live_with(|_| {})), Ok(()));
        let mut rejected = run_with_session(default_op(SET));
        rejected.reject(1, crate::internal::record::RequestRejectionReason::Unavailable).unwrap();
        assert!(
            finish_with_state(&mut rejected, live_with_value("v1")).unwrap_err().contains("no request wrote")
        );
    }

    #[test]
    fn rejects_overwritten_value_but_allows_either_concurrent_value() {
        let plan = [synced_op(Action::Create), synced_op(SET), synced_op(SET), synced_op(SET)];
        let mut run = TestRun::new(DurabilityInvariant).with_operations(&plan);
        run.ack_write(0, NODES[0]).ack_write(1, NODES[0]).ack_write(2, NODES[0]).ack_write(3, NODES[1]);
        assert!(finish_with_state(&mut run, live_with_value("v1")).unwrap_err().contains("replaced"));
        assert_eq!(finish_with_state(&mut run, live_with_value("v2")), Ok(()));
        assert_eq!(finish_with_state(&mut run, live_with_value("v3")), Ok(()));
        assert!(finish_with_state(&mut run, live_with(|_| {})).is_err());
    }

    #[test]
    fn removal_affects_only_writes_it_may_have_seen() {
        let plan = [
            synced_op(Action::Create),
            synced_op(Action::RemoveAttribute { attribute_index: 1 }),
            synced_op(SET),
        ];
        let mut run = TestRun::new(DurabilityInvariant).with_operations(&plan);
        run.ack_write(0, NODES[0]).ack_write(1, NODES[1]).ack_write(2, NODES[0]);
        assert!(
            finish_with_state(&mut run, live_with(|_| {})).is_err(),
            "an earlier removal must not excuse a missing write"
        );
        let mut run = TestRun::new(DurabilityInvariant).with_operations(&plan);
        run.ack_write(0, NODES[0]).ack_write(2, NODES[0]).ack_write(1, NODES[1]);
        assert_eq!(finish_with_state(&mut run, live_with(|_| {})), Ok(()));
        assert_eq!(
            finish_with_state(&mut run, live_with_value("v2")),
            Ok(()),
            "a write may survive a removal that has not seen it"
        );
    }

    #[test]
    fn checks_set_members_and_counter_range() {
        let add = Action::AddSetMember { member: 2 };
        let remove = Action::RemoveSetMember { member: 2 };
        let plan = [
            synced_op(Action::Create),
            synced_op(add),
            synced_op(remove),
            synced_op(Action::AddToCounter { amount: 5 }),
            default_op(Action::AddToCounter { amount: -2 }),
        ];
        let mut run = TestRun::new(DurabilityInvariant).with_operations(&plan);
        run.ack_write(0, NODES[0])
            .ack_write(1, NODES[0])
            .ack_write(2, NODES[0])
            .ack_write(3, NODES[1])
            .time_out(4);
        let shown = |member: bool, counter: i64| {
            live_with(|content| {
                content.counter = counter;
                content.set_members.extend(member.then(|| "m2".to_owned()));
            })
        };
        for counter in [5, 3] {
            assert_eq!(finish_with_state(&mut run, shown(false, counter)), Ok(()));
        }
        for counter in [0, 2, 6, 10] {
            assert!(finish_with_state(&mut run, shown(false, counter)).is_err(), "{counter}");
        }
        assert!(finish_with_state(&mut run, shown(true, 5)).unwrap_err().contains("m2"));
    }

    #[test]
    fn session_must_exist_until_it_may_have_expired() {
        let mut run = run_with_plan(default_op(SET)).modify_plan(|plan| plan.shape.idle_timeout_ms = 5_000);
        run.ack_write(0, NODES[0]).advance_ms(3_000);
        assert!(run.read(2, NODES[0], ObservedSessionState::Absent).is_err());
        assert!(finish_with_state(&mut run, ObservedSessionState::Absent).is_err());
        run.advance_ms(3_000);
        assert_eq!(finish_with_state(&mut run, ObservedSessionState::Absent), Ok(()));
    }

    #[test]
    fn new_id_may_be_unknown_only_on_nodes_without_the_rotation() {
        let rotation = synced_op(Action::RotateId { grace_ms: 0 });
        let new = SessionIdVersion::FromRotation(1);
        let mut same_node = run_with_plan(rotation);
        same_node.ack_write(0, NODES[0]).ack_write(1, NODES[0]).present_id(new);
        assert!(same_node.read(2, NODES[0], ObservedSessionState::Absent).is_err());
        let mut other_node = run_with_plan(rotation);
        other_node.ack_write(0, NODES[0]).ack_write(1, NODES[1]).present_id(new);
        assert_eq!(other_node.read(2, NODES[0], ObservedSessionState::Absent), Ok(()));
        assert!(
            other_node
                .present_id(SessionIdVersion::Original)
                .read(2, NODES[0], ObservedSessionState::Absent)
                .is_err()
        );
    }

    #[test]
    fn allows_other_nodes_to_lag() {
        let mut run = run_with_session(synced_op(SET));
        run.ack_write(1, NODES[0]);
        assert_eq!(run.read(2, NODES[1], ObservedSessionState::Absent), Ok(()));
        let result = RequestResult::Read { node: NODES[1], observed: live_with(|_| {}) };
        assert_eq!(run.retry(2, result), Ok(()));
    }
}
