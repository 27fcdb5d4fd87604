//! I4: a quorum read sees every write that a quorum has acknowledged.

use super::Invariant;
use crate::internal::plan::CausalTokenChoice;
use crate::internal::record::{ObservedSessionState, RunEvent};
use crate::oracle::{Oracle, RequestStatus, SessionObservation};

/// Checks that a quorum read sees all earlier quorum writes, even if partitions moved between nodes in the
/// meantime.
///
/// A `LocalQuorum` write must be visible to quorum reads in its region, and an `EachQuorum` write to quorum
/// reads in every region. A write is exempt once a replica in the region may have lost it to a power or disk
/// failure.
pub(crate) struct QuorumReadInvariant;

impl Invariant for QuorumReadInvariant {
    fn id(&self) -> &'static str {
        "I4"
    }

    fn check_event(&mut self, at_us: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        let RunEvent::RequestCompleted { operation_index, is_retry, .. } = event else { return Ok(()) };
        let request = oracle
            .request((*operation_index, *is_retry))
            .filter(|request| request.planned_operation.causal_token != CausalTokenChoice::Forged);
        let Some(request) = request else { return Ok(()) };
        let RequestStatus::Read(node, observed_session_state) = &request.status else { return Ok(()) };
        if *observed_session_state == ObservedSessionState::MissingSomeWrites {
            return Ok(());
        }
        let required = oracle.writes_visible_to_quorum(request, *node);
        let observation = SessionObservation {
            session: request.planned_operation.session,
            observed_session_state,
            presented_id: request.presented_session_id,
            node: Some(*node),
            latest_read_time_us: at_us,
        };
        oracle.check_observed_session_state(observation, &required)
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{NODES, TestRun, default_op, live_with};
    use super::*;
    use crate::internal::plan::{Action, Consistency, NodeId, PlannedOperation};
    use crate::internal::record::DiskLoss;

    const REMOTE_NODE: NodeId = NodeId(8);

    fn op_with_consistency(consistency: Consistency, action: Action) -> PlannedOperation {
        PlannedOperation { consistency, ..default_op(action) }
    }

    fn run_with_consistency(write: Consistency, read: Consistency) -> TestRun<QuorumReadInvariant> {
        let plan = [
            op_with_consistency(write, Action::Create),
            op_with_consistency(write, Action::SetAttribute { attribute_index: 1 }),
            op_with_consistency(read, Action::Read),
        ];
        let mut run = TestRun::new(QuorumReadInvariant).with_operations(&plan);
        run.ack_write(0, NODES[0]).ack_write(1, NODES[0]);
        run
    }

    #[test]
    fn quorum_read_must_see_quorum_write() {
        use Consistency::{EachQuorum, LocalOne, LocalQuorum};
        let stale = || live_with(|_| {});
        assert!(run_with_consistency(LocalQuorum, LocalQuorum).read(2, NODES[2], stale()).is_err());
        assert!(run_with_consistency(EachQuorum, LocalQuorum).read(2, REMOTE_NODE, stale()).is_err());
        assert!(
            run_with_consistency(LocalQuorum, EachQuorum).read(2, REMOTE_NODE, stale()).is_err(),
            "an each-quorum read must see a local-quorum write"
        );
        let fresh = live_with(|content| drop(content.attributes.insert("a1".into(), "v1".into())));
        assert_eq!(run_with_consistency(LocalQuorum, LocalQuorum).read(2, NODES[2], fresh), Ok(()));
        assert_eq!(
            run_with_consistency(LocalQuorum, LocalQuorum).read(2, REMOTE_NODE, stale()),
            Ok(()),
            "a local-quorum read in another region may be stale"
        );
        assert_eq!(run_with_consistency(LocalOne, LocalQuorum).read(2, NODES[2], stale()), Ok(()));
        assert_eq!(run_with_consistency(LocalQuorum, LocalOne).read(2, NODES[2], stale()), Ok(()));
    }

    #[test]
    fn allows_stale_read_after_replica_loses_unsynced_write() {
        let mut run = run_with_consistency(Consistency::LocalQuorum, Consistency::LocalQuorum);
        run.crash_and_restart(NODES[1], DiskLoss::UnsyncedWrites);
        assert_eq!(run.read(2, NODES[2], live_with(|_| {})), Ok(()));
        let mut run = self::run_with_consistency(Consistency::LocalQuorum, Consistency::LocalQuorum);
        run.advance_ms(10_000).crash_and_restart(NODES[1], DiskLoss::UnsyncedWrites);
        assert!(
            run.read(2, NODES[2], live_with(|_| {})).is_err(),
            "a write already synced on all replicas must be visible"
        );
    }
}
