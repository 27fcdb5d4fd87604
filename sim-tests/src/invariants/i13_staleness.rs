//! I13: a node never underestimates its revocation lag, which is how far it may be behind on another region's
//! logouts.

use std::collections::BTreeMap;

use super::Invariant;
use crate::internal::plan::{Action, NodeId, SessionId};
use crate::internal::record::{RegionReplicationProgress, RunEvent};
use crate::oracle::{Oracle, TrackedRequest, WritePersistence};

/// Checks that a node never understates its replication lag.
///
/// If a node claims to have all of a region's writes up to time T, it must not serve a session that the
/// region revoked by T. Two cases are not checked: a revocation that its replica may have lost since, and a
/// repeated revocation, which may write nothing.
#[derive(Default)]
pub(crate) struct RevocationLagInvariant {
    /// For each session: the node that revoked it first, and the time of the response in microseconds.
    first_revoker_and_time_by_session: BTreeMap<SessionId, (NodeId, u64)>,
}

impl Invariant for RevocationLagInvariant {
    fn id(&self) -> &'static str {
        "I13"
    }

    fn check_event(&mut self, at_us: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        match event {
            RunEvent::RequestCompleted { operation_index, is_retry, .. } => {
                if let Some(request) = oracle
                    .request((*operation_index, *is_retry))
                    .filter(|request| is_first_revocation(request, oracle))
                    && let Some(applied) = request.write_node_and_response_time_us()
                {
                    self.first_revoker_and_time_by_session.insert(request.planned_operation.session, applied);
                }
                Ok(())
            }
            RunEvent::ReplicationProgressReported { node, session, regions } => {
                let Some((revoking_node, revoked_us)) =
                    self.first_revoker_and_time_by_session.get(session).copied()
                else {
                    return Ok(());
                };
                let covers_revocation = |freshness: &&RegionReplicationProgress| {
                    freshness.caught_up_to_us >= revoked_us && freshness.replicas.contains(&revoking_node)
                };
                let Some(freshness) = regions.iter().find(covers_revocation) else { return Ok(()) };
                if !oracle.cluster_history().must_retain_write(
                    revoking_node,
                    WritePersistence::AwaitingCheckpoint,
                    (revoked_us, revoked_us),
                    at_us,
                ) {
                    return Ok(());
                }
                Err(format!(
                    "{node} reports {session} as live and claims to have all writes from {} up to {} us, but \
                     {revoking_node} had revoked the session by then",
                    freshness.region, freshness.caught_up_to_us
                ))
            }
            _ => Ok(()),
        }
    }
}

/// Returns whether `request` is the first revocation of its session. Returns `false` if any other revocation
/// of the session may already have taken effect.
fn is_first_revocation(request: &TrackedRequest, oracle: &Oracle) -> bool {
    let is_revoke = |request: &TrackedRequest| request.planned_operation.action == Action::Revoke;
    let mut others = oracle
        .possibly_applied_writes(request.planned_operation.session)
        .filter(|other| other.id != request.id && is_revoke(other));
    is_revoke(request)
        && others.next().is_none()
        && !oracle.may_have_ended_without_revoke(request.planned_operation.session)
}

#[cfg(test)]
mod tests {
    use super::super::testing::{NODES, SESSION, TestRun, default_op};
    use super::*;
    use crate::internal::record::DiskLoss;

    /// Returns a run in which node 1 revoked the session at 102 ms.
    fn run_with_revocation() -> TestRun<RevocationLagInvariant> {
        let plan = [default_op(Action::Create), default_op(Action::Revoke), default_op(Action::Revoke)];
        let mut run = TestRun::new(RevocationLagInvariant::default()).with_operations(&plan);
        run.advance_ms(100).ack_write(1, NODES[1]);
        run
    }

    fn freshness_event(as_of_ms: u64, replicas: &[NodeId]) -> RunEvent {
        let region = RegionReplicationProgress {
            region: "eu".into(),
            caught_up_to_us: as_of_ms * 1_000,
            replicas: replicas.to_vec(),
        };
        RunEvent::ReplicationProgressReported { node: NODES[0], session: SESSION, regions: vec![region] }
    }

    #[test]
    fn rejects_freshness_claim_that_covers_missed_revocation() {
        assert_eq!(
            run_with_revocation().record(freshness_event(101, &NODES[..3])),
            Ok(()),
            "a claim that predates the revocation must be allowed"
        );
        assert!(run_with_revocation().record(freshness_event(102, &NODES[..3])).is_err());
        assert_eq!(
            run_with_revocation().record(freshness_event(200, &[NODES[2]])),
            Ok(()),
            "a claim about other nodes must be allowed"
        );
    }

    #[test]
    fn ignores_repeated_revocation() {
        let mut run = run_with_revocation();
        run.ack_write(2, NODES[2]);
        assert_eq!(run.record(freshness_event(200, &[NODES[2]])), Ok(()));
    }

    #[test]
    fn ignores_revocation_lost_in_crash() {
        let mut lost = run_with_revocation();
        lost.crash_and_restart(NODES[1], DiskLoss::UnsyncedWrites);
        assert_eq!(lost.record(freshness_event(200, &NODES[..3])), Ok(()));
        let mut persisted = run_with_revocation();
        persisted.advance_ms(10_000).crash_and_restart(NODES[1], DiskLoss::UnsyncedWrites);
        assert!(persisted.record(freshness_event(200, &NODES[..3])).is_err());
    }
}
