//! I22: a node whose disk has failed acknowledges no writes.

use std::collections::BTreeMap;

use super::Invariant;
use crate::internal::plan::{Action, Fault, NodeId};
use crate::internal::record::{NodeState, RequestResult, RunEvent};
use crate::oracle::{Oracle, TrackedRequest, WritePersistence};

/// Checks that a node acknowledges no writes between its first failed disk operation and its next restart.
///
/// Buffered writes are still allowed until the node's next fsync is due. Retries and possible no-op writes
/// are always allowed, because they need no disk access.
#[derive(Default)]
pub(crate) struct DiskFailureInvariant {
    disk_failure_us_by_node: BTreeMap<NodeId, u64>,
    last_stop_us_by_node: BTreeMap<NodeId, u64>,
    start_us_by_fault_index: BTreeMap<usize, u64>,
}

impl Invariant for DiskFailureInvariant {
    fn id(&self) -> &'static str {
        "I22"
    }

    fn check_event(&mut self, at_us: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        match event {
            RunEvent::FaultStarted { fault_index, .. } => {
                self.start_us_by_fault_index.insert(*fault_index, at_us);
                Ok(())
            }
            RunEvent::FaultTookEffect { fault_index, .. } => {
                let started_us = self.start_us_by_fault_index.get(fault_index);
                let fault_index = oracle.plan().faults.get(*fault_index).map(|planned| &planned.fault);
                if let Some(
                    Fault::FailedSync { node } | Fault::DiskFull { node } | Fault::DiskError { node },
                ) = fault_index
                    // Ignore a fault that started before the node last went down. The node has checked its
                    // disk at startup since then.
                    && self.last_stop_us_by_node.get(node) < started_us
                {
                    self.disk_failure_us_by_node.entry(*node).or_insert(at_us);
                }
                Ok(())
            }
            RunEvent::NodeStateChanged { node, state: NodeState::Down | NodeState::Exited } => {
                self.disk_failure_us_by_node.remove(node);
                self.last_stop_us_by_node.insert(*node, at_us);
                Ok(())
            }
            RunEvent::RequestCompleted {
                operation_index,
                is_retry: false,
                result: RequestResult::Acknowledged { node },
            } => {
                let request = oracle
                    .request((*operation_index, false))
                    .filter(|request| always_writes_to_disk(request));
                request.map_or(Ok(()), |request| self.check_no_ack_after_disk_failure(*node, request, oracle))
            }
            _ => Ok(()),
        }
    }
}

impl DiskFailureInvariant {
    fn check_no_ack_after_disk_failure(
        &self,
        node: NodeId,
        request: &TrackedRequest,
        oracle: &Oracle,
    ) -> Result<(), String> {
        let Some(failed_us) = self.disk_failure_us_by_node.get(&node).copied() else { return Ok(()) };
        let detected_us = failed_us + oracle.cluster_history().disk_sync_delay_us_max();
        if request.sent_at_us > detected_us
            || (request.persistence() == WritePersistence::Synced && request.sent_at_us > failed_us)
        {
            return Err(format!("{node} acknowledged request {} after its disk had failed", request.id.0));
        }
        Ok(())
    }
}

/// Returns whether a request needs a disk write regardless of the session's current content.
fn always_writes_to_disk(request: &TrackedRequest) -> bool {
    use Action::{AddSetMember, AddToCounter, Create, Login, SetAttribute};
    matches!(
        request.planned_operation.action,
        Create | SetAttribute { .. } | AddToCounter { .. } | AddSetMember { .. } | Login { .. }
    )
}

#[cfg(test)]
mod tests {
    use super::super::testing::{NODES, TestRun, default_op, synced_op};
    use super::*;
    use crate::internal::plan::PlannedOperation;
    use crate::internal::record::DiskLoss;

    const SET: Action = Action::SetAttribute { attribute_index: 1 };

    fn run_with_failed_disk(write: PlannedOperation) -> TestRun<DiskFailureInvariant> {
        let fault = Fault::FailedSync { node: NODES[0] };
        let mut run = TestRun::new(DiskFailureInvariant::default())
            .with_operations(&[default_op(Action::Create), write])
            .with_faults(&[fault]);
        run.ack_write(0, NODES[0]).start_fault(0).observe_fault(0);
        run
    }

    fn acknowledge_write(run: &mut TestRun<DiskFailureInvariant>, node: NodeId) -> Result<(), String> {
        run.execute(1, RequestResult::Acknowledged { node })
    }

    #[test]
    fn rejects_acknowledgment_after_disk_failure() {
        assert!(acknowledge_write(&mut run_with_failed_disk(synced_op(SET)), NODES[0]).is_err());
        assert_eq!(
            acknowledge_write(&mut run_with_failed_disk(default_op(SET)), NODES[0]),
            Ok(()),
            "an unsynced write may be acknowledged until the next sync"
        );
        assert!(
            acknowledge_write(run_with_failed_disk(default_op(SET)).advance_ms(1_000), NODES[0]).is_err()
        );
        assert_eq!(
            acknowledge_write(run_with_failed_disk(default_op(SET)).advance_ms(1_000), NODES[1]),
            Ok(())
        );
        assert_eq!(
            acknowledge_write(
                run_with_failed_disk(default_op(SET)).crash_and_restart(NODES[0], DiskLoss::UnsyncedWrites),
                NODES[0]
            ),
            Ok(())
        );
    }

    #[test]
    fn ignores_failure_of_disk_replaced_before_detection() {
        let fault = Fault::FailedSync { node: NODES[0] };
        let mut run = TestRun::new(DiskFailureInvariant::default())
            .with_operations(&[default_op(Action::Create), default_op(SET)])
            .with_faults(&[fault]);
        run.ack_write(0, NODES[0])
            .start_fault(0)
            .crash_and_restart(NODES[0], DiskLoss::WholeDisk)
            .observe_fault(0);
        assert_eq!(acknowledge_write(run.advance_ms(1_000), NODES[0]), Ok(()));
    }

    #[test]
    fn allows_possible_no_op_after_disk_failure() {
        assert_eq!(
            acknowledge_write(run_with_failed_disk(synced_op(Action::Touch)).advance_ms(1_000), NODES[0]),
            Ok(())
        );
    }
}
