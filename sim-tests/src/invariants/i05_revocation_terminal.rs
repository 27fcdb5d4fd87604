//! I5: a node that has applied a revocation never serves that session again.

use std::collections::BTreeMap;

use super::Invariant;
use crate::internal::plan::{Action, NodeId, SessionId};
use crate::internal::record::{ObservedSessionState, RequestResult, RunEvent};
use crate::oracle::{Oracle, WritePersistence};

/// Checks that a node neither serves nor modifies a session after it has acknowledged or reported the
/// session's revocation. Neither a delayed write nor a restart may bring the session back.
///
/// A node may forget a revocation only if it lost its disk, or lost power before the revocation was on disk.
/// Invariant I6 checks the final state in that case.
#[derive(Default)]
pub(crate) struct RevocationPermanenceInvariant {
    applied_revocations: BTreeMap<(NodeId, SessionId), Vec<AppliedRevocation>>,
}

/// Evidence that a node has applied a revocation.
#[derive(Clone, Copy)]
struct AppliedRevocation {
    persistence: WritePersistence,
    /// When a request observed the revocation on the node: the request's start and end time, in microseconds.
    observed_time_span_us: (u64, u64),
}

impl Invariant for RevocationPermanenceInvariant {
    fn id(&self) -> &'static str {
        "I5"
    }

    fn check_event(&mut self, at_us: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        match event {
            RunEvent::RequestCompleted { operation_index, is_retry, result } => {
                let Some(tracked) = oracle.request((*operation_index, *is_retry)) else { return Ok(()) };
                let session = tracked.planned_operation.session;
                match result {
                    RequestResult::Acknowledged { node } | RequestResult::AppliedButUnconfirmed { node }
                        if tracked.planned_operation.action == Action::Revoke =>
                    {
                        let observed_time_span_us = (tracked.sent_at_us, at_us);
                        self.record_revocation(
                            *node,
                            session,
                            AppliedRevocation { persistence: tracked.persistence(), observed_time_span_us },
                            oracle,
                        );
                        Ok(())
                    }
                    // Skip retries, because a node responds to a retry with the result of the first request.
                    RequestResult::Acknowledged { node } | RequestResult::AppliedButUnconfirmed { node }
                        if tracked.planned_operation.action.sends_existing_session_id() && !is_retry =>
                    {
                        let observed_time_span_us = (tracked.sent_at_us, at_us);
                        match self.must_node_have_revocation(*node, session, observed_time_span_us, oracle) {
                            true => Err(format!(
                                "{node} applied request {operation_index} to {session} after it had applied the \
                                 revocation"
                            )),
                            false => Ok(()),
                        }
                    }
                    RequestResult::Read { node, observed: observed_session_state } => self
                        .check_observed_state(
                            *node,
                            session,
                            observed_session_state,
                            (tracked.sent_at_us, at_us),
                            oracle,
                        ),
                    _ => Ok(()),
                }
            }
            RunEvent::SessionProbed { node, session, observed_session_state, .. } => self
                .check_observed_state(
                    *node,
                    *session,
                    observed_session_state,
                    (oracle.earliest_probe_read_start_us(at_us), at_us),
                    oracle,
                ),
            _ => Ok(()),
        }
    }
}

impl RevocationPermanenceInvariant {
    fn record_revocation(
        &mut self,
        node: NodeId,
        session: SessionId,
        revocation: AppliedRevocation,
        oracle: &Oracle,
    ) {
        let evidence = self.applied_revocations.entry((node, session)).or_default();
        // Drop the evidence for revocations that the node may have lost since. It must learn of those again.
        let is_retained = |revocation: &AppliedRevocation, until_us| {
            oracle.cluster_history().must_retain_write(
                node,
                revocation.persistence,
                revocation.observed_time_span_us,
                until_us,
            )
        };
        evidence.retain(|earlier| is_retained(earlier, revocation.observed_time_span_us.1));
        // Keep only the earliest evidence of each persistence kind, because it is the first to reach the
        // disk.
        if evidence.iter().all(|earlier| earlier.persistence != revocation.persistence) {
            evidence.push(revocation);
        }
    }

    /// Returns whether `node` must know that the session is revoked from `from_us` to `until_us`. That is the
    /// case if it applied the revocation earlier, and no fault can have erased it since.
    fn must_node_have_revocation(
        &self,
        node: NodeId,
        session: SessionId,
        (from_us, until_us): (u64, u64),
        oracle: &Oracle,
    ) -> bool {
        let revocation = self.applied_revocations.get(&(node, session)).into_iter().flatten();
        let mut revocation = revocation.filter(|revocation| revocation.observed_time_span_us.1 < from_us);
        revocation.any(|revocation| {
            oracle.cluster_history().must_retain_write(
                node,
                revocation.persistence,
                revocation.observed_time_span_us,
                until_us,
            )
        })
    }

    fn check_observed_state(
        &mut self,
        node: NodeId,
        session: SessionId,
        observed: &ObservedSessionState,
        (from_us, at_us): (u64, u64),
        oracle: &Oracle,
    ) -> Result<(), String> {
        match observed {
            ObservedSessionState::Revoked => {
                // The node may have received the revocation in a transferred record, so assume the weakest
                // persistence.
                let revocation = AppliedRevocation {
                    persistence: WritePersistence::AwaitingCheckpoint,
                    observed_time_span_us: (from_us, at_us),
                };
                self.record_revocation(node, session, revocation, oracle);
            }
            ObservedSessionState::Live(_) | ObservedSessionState::IdRotated => {
                if self.must_node_have_revocation(node, session, (from_us, at_us), oracle) {
                    return Err(format!(
                        "{node} reports {session} as live after it had applied the revocation"
                    ));
                }
            }
            ObservedSessionState::Absent | ObservedSessionState::MissingSomeWrites => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{NODES, TestRun, default_op, live_with};
    use super::*;
    use crate::internal::plan::Fault;
    use crate::internal::record::DiskLoss;

    fn run_with_session() -> TestRun<RevocationPermanenceInvariant> {
        let mut run = run_with_plan();
        run.ack_write(0, NODES[0]);
        run
    }

    fn run_with_plan() -> TestRun<RevocationPermanenceInvariant> {
        let plan = [
            default_op(Action::Create),
            default_op(Action::Revoke),
            default_op(Action::Read),
            default_op(Action::Read),
        ];
        TestRun::new(RevocationPermanenceInvariant::default()).with_operations(&plan)
    }

    #[test]
    fn rejects_live_session_on_node_that_knows_revocation() {
        assert!(run_with_session().ack_write(1, NODES[0]).read(2, NODES[0], live_with(|_| {})).is_err());
        assert_eq!(
            run_with_session().ack_write(1, NODES[0]).read(2, NODES[1], live_with(|_| {})),
            Ok(()),
            "another node may still serve the session"
        );
        let mut seen = run_with_session();
        seen.ack_write(1, NODES[0]).read(2, NODES[1], ObservedSessionState::Revoked).unwrap();
        assert!(seen.probe(NODES[1], live_with(|_| {}), 1).is_err());
    }

    #[test]
    fn rejects_write_on_node_that_applied_revocation() {
        let rotation = default_op(Action::RotateId { grace_ms: 0 });
        let plan = [default_op(Action::Create), default_op(Action::Revoke), rotation];
        let rotate_on = |node| {
            let mut run = TestRun::new(RevocationPermanenceInvariant::default()).with_operations(&plan);
            run.ack_write(0, NODES[0]).ack_write(1, NODES[0]).execute(2, RequestResult::Acknowledged { node })
        };
        assert!(rotate_on(NODES[0]).is_err());
        assert_eq!(rotate_on(NODES[1]), Ok(()), "another node may not have the revocation yet");
    }

    #[test]
    fn allows_live_result_for_read_concurrent_with_revocation() {
        let mut run = run_with_session();
        run.send(2).ack_write(1, NODES[0]);
        assert_eq!(
            run.complete(2, RequestResult::Read { node: NODES[0], observed: live_with(|_| {}) }),
            Ok(())
        );
    }

    #[test]
    fn only_backup_older_than_revocation_may_resurrect_session() {
        let restored = |restore_fault_index| {
            let copies = [Fault::BackupRestored { node: NODES[0] }, Fault::BackupRestored { node: NODES[0] }];
            let mut run = run_with_plan().with_faults(&copies);
            run.start_fault(0)
                .advance_ms(10_000)
                .ack_write(0, NODES[0])
                .ack_write(1, NODES[0])
                .advance_ms(10_000)
                .start_fault(1)
                .advance_ms(10_000);
            run.crash_and_restart(NODES[0], DiskLoss::WritesSinceBackup { restore_fault_index });
            run.read(2, NODES[0], live_with(|_| {}))
        };
        assert_eq!(restored(0), Ok(()));
        assert!(restored(1).is_err());
    }

    #[test]
    fn rejects_live_session_after_node_relearns_lost_revocation() {
        let lost = || {
            let mut run = run_with_session();
            run.ack_write(1, NODES[0]).probe(NODES[1], ObservedSessionState::Revoked, 1).unwrap();
            run.advance_ms(20_000).crash_and_restart(NODES[1], DiskLoss::WholeDisk);
            run
        };
        assert_eq!(lost().read(2, NODES[1], live_with(|_| {})), Ok(()));
        let mut relearned = lost();
        relearned.probe(NODES[1], ObservedSessionState::Revoked, 1).unwrap();
        assert!(relearned.read(2, NODES[1], live_with(|_| {})).is_err());
        let mut between = lost();
        between.send(2).crash_and_restart(NODES[1], DiskLoss::WholeDisk);
        between
            .complete(2, RequestResult::Read { node: NODES[1], observed: ObservedSessionState::Revoked })
            .unwrap();
        assert_eq!(
            between.read(3, NODES[1], live_with(|_| {})),
            Ok(()),
            "a read that may predate the disk loss must not count"
        );
    }

    #[test]
    fn restart_may_lose_revocation_only_if_not_on_disk() {
        let mut unsynced = run_with_session();
        unsynced.ack_write(1, NODES[0]).crash_and_restart(NODES[0], DiskLoss::UnsyncedWrites);
        assert_eq!(unsynced.read(2, NODES[0], live_with(|_| {})), Ok(()));
        let mut persisted = run_with_session();
        persisted
            .ack_write(1, NODES[0])
            .advance_ms(10_000)
            .crash_and_restart(NODES[0], DiskLoss::UnsyncedWrites);
        assert!(persisted.read(2, NODES[0], live_with(|_| {})).is_err());
        let mut wiped = run_with_session();
        wiped.ack_write(1, NODES[0]).advance_ms(10_000).crash_and_restart(NODES[0], DiskLoss::WholeDisk);
        assert_eq!(wiped.read(2, NODES[0], live_with(|_| {})), Ok(()));
    }
}
