//! I16: a node deletes a record only when the session cannot be live on any replica.

use std::collections::BTreeMap;

use super::Invariant;
use crate::internal::plan::{NodeId, SessionId, SimulationDetailLevel};
use crate::internal::record::{NodeState, ObservedSessionState, RunEvent};
use crate::oracle::Oracle;

/// Checks that a node keeps each session's record until at least `removal_margin_ms` after the session's
/// absolute deadline.
///
/// A node is exempt if it lost disk contents or had a clock fault, or if partitions may have moved to other
/// nodes.
#[derive(Default)]
pub(crate) struct RecordRetentionInvariant {
    record_stored_since_us: BTreeMap<(NodeId, SessionId), u64>,
}

impl Invariant for RecordRetentionInvariant {
    fn id(&self) -> &'static str {
        "I16"
    }

    fn check_event(&mut self, at_us: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        match event {
            RunEvent::DiskDataLost { node, .. }
            | RunEvent::NodeStateChanged {
                node,
                state: NodeState::Down | NodeState::Exited | NodeState::Removed,
            } => {
                self.record_stored_since_us.retain(|(storing_node, _), _| storing_node != node);
            }
            // A policy's tombstone can replace another one, and looks like a deleted record to a full-level probe.
            RunEvent::SessionProbed { session, .. }
                if oracle.plan().level == SimulationDetailLevel::FullStack
                    && oracle.may_have_policy_tombstone(*session) => {}
            RunEvent::SessionProbed { node, session, state_hash: 0, .. } => {
                if let Some(since_us) = self.record_stored_since_us.remove(&(*node, *session)) {
                    check_deletion_allowed(*node, *session, since_us, at_us, oracle)?;
                }
            }
            // A full-level probe cannot distinguish an expired record from a deleted one, so track only
            // revoked sessions.
            RunEvent::SessionProbed { observed_session_state, .. }
                if oracle.plan().level == SimulationDetailLevel::FullStack
                    && *observed_session_state != ObservedSessionState::Revoked => {}

            RunEvent::SessionProbed { node, session, .. } => {
                self.record_stored_since_us.entry((*node, *session)).or_insert(at_us);
            }
            _ => {}
        }
        Ok(())
    }
}

fn check_deletion_allowed(
    node: NodeId,
    session: SessionId,
    since_us: u64,
    at_us: u64,
    oracle: &Oracle,
) -> Result<(), String> {
    let shape = &oracle.plan().shape;
    let nodes = oracle.cluster_history();
    if nodes.may_have_rebalanced() || nodes.had_clock_fault(node, since_us, at_us) {
        return Ok(());
    }
    let Some(deadline_us) = oracle.earliest_absolute_deadline_us(session) else { return Ok(()) };
    // The node also waits for the permitted clock offset, which covers the difference between its clock and
    // the one that set the deadline.
    let until_us = deadline_us + 1_000 * shape.expired_session_retention_ms;
    if at_us + 1_000 < until_us {
        let early_ms = (until_us - at_us) / 1_000;
        return Err(format!("{node} deleted its record of {session} {early_ms} ms too early"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::testing::{NODES, TestRun, default_op};
    use super::*;
    use crate::internal::plan::{Action, Fault};
    use crate::internal::record::DiskLoss;

    fn run_with_tombstone() -> TestRun<RecordRetentionInvariant> {
        let mut run = TestRun::new(RecordRetentionInvariant::default())
            .with_operations(&[default_op(Action::Create)])
            .modify_plan(|plan| plan.shape.absolute_timeout_ms = 10_000)
            .with_faults(&[Fault::AddNode { region: 0 }]);
        run.ack_write(0, NODES[0]).probe(NODES[0], ObservedSessionState::Revoked, 7).unwrap();
        run
    }

    fn probe_deleted_record(run: &mut TestRun<RecordRetentionInvariant>) -> Result<(), String> {
        run.probe(NODES[0], ObservedSessionState::Absent, 0)
    }

    #[test]
    fn rejects_deletion_before_removal_margin() {
        assert!(probe_deleted_record(run_with_tombstone().advance_ms(10_900)).is_err());
        assert_eq!(probe_deleted_record(run_with_tombstone().advance_ms(11_100)), Ok(()));
    }

    #[test]
    fn allows_missing_record_after_disk_loss_or_rebalancing() {
        assert_eq!(
            probe_deleted_record(run_with_tombstone().crash_and_restart(NODES[0], DiskLoss::WholeDisk)),
            Ok(())
        );
        assert_eq!(probe_deleted_record(run_with_tombstone().start_fault(0)), Ok(()));
        assert!(
            probe_deleted_record(run_with_tombstone().crash_and_restart(NODES[1], DiskLoss::WholeDisk))
                .is_err()
        );
    }
}
