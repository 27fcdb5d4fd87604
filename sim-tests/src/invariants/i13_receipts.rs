//! I13: a receipt, which lists the regions that have applied a revocation, never lists a region too early.

use std::collections::BTreeMap;

use super::Invariant;
use crate::internal::plan::{NodeId, SessionId};
use crate::internal::record::{ObservedSessionState, RequestResult, RunEvent};
use crate::oracle::{Oracle, WritePersistence};

/// The maximum time that a node takes to detect that a peer has failed: three seconds without a message, plus
/// a margin for a slow link.
const FAILURE_DETECTION_US_MAX: u64 = 5_000_000;

/// Checks that revocation receipts are accurate. A receipt is a node's report of which replicas have applied
/// a session's revocation. A listed replica must never report the session as live afterward.
///
/// A replica is exempt if a power or disk failure may have erased the revocation. That includes a failure
/// shortly before the receipt, which the reporting node may not have detected yet.
#[derive(Default)]
pub(crate) struct RevocationReceiptInvariant {
    /// The first report that a replica has applied a session's revocation, as `(time in microseconds,
    /// reporting node)`. A later report replaces it if the replica may have lost the revocation in the
    /// meantime.
    first_revocation_confirmations: BTreeMap<(NodeId, SessionId), (u64, NodeId)>,
}

impl Invariant for RevocationReceiptInvariant {
    fn id(&self) -> &'static str {
        "I13"
    }

    fn check_event(&mut self, at_us: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        match event {
            RunEvent::RevocationConfirmedInRegion { node: issuer, session, replicas, .. } => {
                for node in replicas {
                    let receipt = self
                        .first_revocation_confirmations
                        .entry((*node, *session))
                        .or_insert((at_us, *issuer));
                    if !must_retain_revocation(*node, receipt.0, at_us, oracle) {
                        *receipt = (at_us, *issuer);
                    }
                }
                Ok(())
            }
            RunEvent::SessionProbed { node, session, observed_session_state, .. } => self
                .check_observed_state(
                    *node,
                    *session,
                    observed_session_state,
                    (oracle.earliest_probe_read_start_us(at_us), at_us),
                    oracle,
                ),
            RunEvent::RequestCompleted {
                operation_index,
                is_retry,
                result: RequestResult::Read { node, observed: observed_session_state },
            } => {
                let Some(request) = oracle.request((*operation_index, *is_retry)) else { return Ok(()) };
                self.check_observed_state(
                    *node,
                    request.planned_operation.session,
                    observed_session_state,
                    (request.sent_at_us, at_us),
                    oracle,
                )
            }
            _ => Ok(()),
        }
    }
}

impl RevocationReceiptInvariant {
    fn check_observed_state(
        &self,
        node: NodeId,
        session: SessionId,
        observed: &ObservedSessionState,
        (from_us, until_us): (u64, u64),
        oracle: &Oracle,
    ) -> Result<(), String> {
        let Some((counted_us, issuer)) = self.first_revocation_confirmations.get(&(node, session)) else {
            return Ok(());
        };
        let is_live = matches!(observed, ObservedSessionState::Live(_) | ObservedSessionState::IdRotated);
        if is_live && *counted_us <= from_us && must_retain_revocation(node, *counted_us, until_us, oracle) {
            return Err(format!(
                "{node} reports {session} as live, but a receipt from {issuer} counted it as having applied the \
                 revocation"
            ));
        }
        Ok(())
    }
}

/// Returns whether `node` must still have a revocation at `until_us`, because no fault can have erased it.
/// `reported_us` is the time at which the node was reported to have applied the revocation.
fn must_retain_revocation(node: NodeId, reported_us: u64, until_us: u64, oracle: &Oracle) -> bool {
    // The replica may have failed shortly before the receipt, without the issuing node having detected it
    // yet.
    let confirmed_us = reported_us.saturating_sub(FAILURE_DETECTION_US_MAX);
    oracle.cluster_history().must_retain_write(
        node,
        WritePersistence::AwaitingCheckpoint,
        (confirmed_us, reported_us),
        until_us,
    )
}

#[cfg(test)]
mod tests {
    use super::super::testing::{NODES, SESSION, TestRun, default_op, live_with};
    use super::*;
    use crate::internal::plan::Action;
    use crate::internal::record::DiskLoss;

    fn run_with_revocation() -> TestRun<RevocationReceiptInvariant> {
        let plan = [default_op(Action::Create), default_op(Action::Revoke), default_op(Action::Read)];
        let mut run = TestRun::new(RevocationReceiptInvariant::default()).with_operations(&plan);
        run.ack_write(0, NODES[0]).ack_write(1, NODES[0]);
        run
    }

    fn run_with_receipt() -> TestRun<RevocationReceiptInvariant> {
        let mut run = run_with_revocation();
        let replicas = vec![NODES[0], NODES[1]];
        let applied = RunEvent::RevocationConfirmedInRegion {
            node: NODES[0],
            session: SESSION,
            region: "eu".into(),
            replicas,
        };
        run.record(applied).unwrap();
        run
    }

    #[test]
    fn rejects_live_session_on_replica_counted_by_receipt() {
        assert_eq!(
            run_with_revocation().probe(NODES[1], live_with(|_| {}), 1),
            Ok(()),
            "a replica may lag if no receipt counts it"
        );
        assert!(run_with_receipt().probe(NODES[1], live_with(|_| {}), 1).is_err());
        assert!(
            run_with_receipt().read(2, NODES[1], ObservedSessionState::IdRotated).is_err(),
            "a session live under another ID must be a violation"
        );
        assert_eq!(run_with_receipt().read(2, NODES[1], ObservedSessionState::Revoked), Ok(()));
        assert_eq!(
            run_with_receipt().probe(NODES[2], live_with(|_| {}), 1),
            Ok(()),
            "a replica that the receipt did not count may lag"
        );
    }

    #[test]
    fn only_recent_power_loss_before_receipt_excuses_live_session() {
        for (after_ms, may_be_live) in [(1_000, true), (20_000, false)] {
            let mut run = run_with_revocation();
            run.crash_and_restart(NODES[1], DiskLoss::UnsyncedWrites).advance_ms(after_ms);
            let region = "eu".into();
            let replicas = vec![NODES[1]];
            run.record(RunEvent::RevocationConfirmedInRegion {
                node: NODES[0],
                session: SESSION,
                region,
                replicas,
            })
            .unwrap();
            assert_eq!(run.probe(NODES[1], live_with(|_| {}), 1).is_ok(), may_be_live, "{after_ms} ms after");
        }
    }

    #[test]
    fn new_receipt_after_disk_loss_is_enforced() {
        let mut run = run_with_receipt();
        run.crash_and_restart(NODES[1], DiskLoss::WholeDisk).advance_ms(20_000);
        assert_eq!(run.probe(NODES[1], live_with(|_| {}), 1), Ok(()));
        let region = "eu".into();
        let replicas = vec![NODES[1]];
        run.record(RunEvent::RevocationConfirmedInRegion {
            node: NODES[0],
            session: SESSION,
            region,
            replicas,
        })
        .unwrap();
        assert!(run.probe(NODES[1], live_with(|_| {}), 1).is_err());
    }

    #[test]
    fn allows_live_session_after_immediate_power_loss_or_for_earlier_read() {
        let mut unsynced = run_with_receipt();
        unsynced.crash_and_restart(NODES[1], DiskLoss::UnsyncedWrites);
        assert_eq!(unsynced.probe(NODES[1], live_with(|_| {}), 1), Ok(()));
        let mut persisted = run_with_receipt();
        persisted.advance_ms(10_000).crash_and_restart(NODES[1], DiskLoss::UnsyncedWrites);
        assert!(persisted.probe(NODES[1], live_with(|_| {}), 1).is_err());
        let mut before = run_with_revocation();
        before.send(2);
        let replicas = vec![NODES[1]];
        let applied = RunEvent::RevocationConfirmedInRegion {
            node: NODES[0],
            session: SESSION,
            region: "eu".into(),
            replicas,
        };
        before.record(applied).unwrap();
        assert_eq!(
            before.complete(2, RequestResult::Read { node: NODES[1], observed: live_with(|_| {}) }),
            Ok(())
        );
    }
}
