//! I1: replicas that have the same writes are byte-for-byte identical.

use std::collections::{BTreeMap, BTreeSet};

use super::Invariant;
use crate::internal::plan::{NodeId, SessionId, SimulationDetailLevel};
use crate::internal::record::{
    LOST_RECORD_SENTINEL_HASH, NodeSample, NodeState, ObservedSessionState, RecordedSimulationPhase, RunEvent,
};
use crate::oracle::Oracle;

/// Checks that all replicas of a partition have equal digests and session states at the end of the run, and
/// that they are not all empty.
///
/// Replicas may differ in the records of expired sessions, because each node deletes those independently.
#[derive(Default)]
pub(crate) struct ConvergenceInvariant {
    /// The latest status snapshot of each node during the final comparison of replicas, with its time in
    /// microseconds.
    final_node_samples: BTreeMap<NodeId, (u64, NodeSample)>,
}

impl Invariant for ConvergenceInvariant {
    fn id(&self) -> &'static str {
        "I1"
    }

    fn check_event(&mut self, at_us: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        match event {
            RunEvent::NodeStateSampled { node, sample }
                if oracle.phase() == RecordedSimulationPhase::ReplicaComparison =>
            {
                self.final_node_samples.insert(*node, (at_us, sample.clone()));
            }
            RunEvent::NodeStateChanged { node, state: NodeState::Removed } => {
                self.final_node_samples.remove(node);
            }
            _ => {}
        }
        Ok(())
    }

    fn check_end_of_run(&mut self, oracle: &Oracle) -> Result<(), String> {
        self.check_session_states_match(oracle)?;
        if let Some(at_us) = self.final_node_samples.values().map(|(at_us, _)| *at_us).max() {
            let may_change = |session| {
                may_record_be_deleted(oracle, session, at_us)
                    || may_expire_during_replica_comparison(oracle, session, at_us)
            };
            // Nodes delete and lapse records independently, so digests are comparable only while no record
            // may change.
            if !oracle
                .sessions_with_requests()
                .filter(|session| may_session_exist(oracle, *session))
                .any(may_change)
            {
                self.check_digests_match()?;
            }
            self.check_replicas_not_all_empty(oracle, at_us)?;
        }
        Ok(())
    }
}

impl ConvergenceInvariant {
    fn check_session_states_match(&self, oracle: &Oracle) -> Result<(), String> {
        let mut states: BTreeMap<SessionId, (NodeId, u128)> = BTreeMap::new();
        let is_complete = |observed: &ObservedSessionState, hash| {
            hash != 0 && *observed != ObservedSessionState::MissingSomeWrites
        };
        // An incomplete record can be repaired only if some replica still has the complete record.
        let complete_sessions: BTreeSet<SessionId> = oracle
            .final_session_states()
            .filter(|(_, _, _, observed, hash)| is_complete(observed, *hash))
            .map(|(session, ..)| session)
            .collect();
        let mut dropped = BTreeMap::new();
        for (session, node, _, observed, hash) in oracle.final_session_states() {
            // Missing records are checked by the digest comparison, I3 and I6.
            if hash == 0 {
                let is_absent = *observed == ObservedSessionState::Absent;
                dropped.extend(is_absent.then_some((session, node)));
                continue;
            }
            // A policy can end the session between two probes. I17 checks that the digests agree afterward.
            if *observed == ObservedSessionState::Absent && oracle.may_have_policy_tombstone(session) {
                continue;
            }
            let (first, first_hash) = *states.entry(session).or_insert((node, hash));
            if first_hash != hash {
                return Err(format!("{first} and {node} store different states of {session}"));
            }
            if *observed == ObservedSessionState::MissingSomeWrites && complete_sessions.contains(&session) {
                return Err(format!("{node} still has an incomplete record of {session}"));
            }
        }
        let is_loss_marker = |observed: &ObservedSessionState, hash| {
            *observed == ObservedSessionState::MissingSomeWrites && hash == LOST_RECORD_SENTINEL_HASH
        };
        for (session, node, _, _, _) in
            oracle.final_session_states().filter(|(.., observed, hash)| is_loss_marker(observed, *hash))
        {
            if let Some(other) = dropped.get(&session) {
                return Err(format!(
                    "{node} is still waiting to repair {session}, which {other} has deleted"
                ));
            }
        }
        Ok(())
    }

    fn check_digests_match(&self) -> Result<(), String> {
        let mut digests: BTreeMap<u16, (NodeId, u128)> = BTreeMap::new();
        for (node, (_, sample)) in &self.final_node_samples {
            for (partition, digest) in &sample.digests_by_partition {
                let (first, first_digest) = *digests.entry(*partition).or_insert((*node, *digest));
                if first_digest != *digest {
                    return Err(format!(
                        "{first} and {node} have different digests for partition {partition}"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Fails if no node stores any record although some session must exist. Without this check, empty
    /// replicas would pass as converged.
    fn check_replicas_not_all_empty(&self, oracle: &Oracle, at_us: u64) -> Result<(), String> {
        if self.final_node_samples.values().any(|(_, sample)| sample.record_count > 0) {
            return Ok(());
        }
        let must_exist = |session: &SessionId| {
            is_session_creation_durable(oracle, *session)
                && oracle
                    .earliest_absolute_deadline_us(*session)
                    .is_some_and(|deadline_us| at_us < deadline_us)
        };
        match oracle.sessions_with_requests().find(must_exist) {
            Some(session) => Err(format!("no node stores any record, but {session} must exist")),
            None => Ok(()),
        }
    }
}

fn is_session_creation_durable(oracle: &Oracle, session: SessionId) -> bool {
    oracle
        .requests_that_may_have_created(session)
        .into_iter()
        .any(|create| oracle.is_write_guaranteed_durable(create))
}

/// Returns whether a session may ever have existed, which requires a create request that was not rejected.
fn may_session_exist(oracle: &Oracle, session: SessionId) -> bool {
    !oracle.requests_that_may_have_created(session).is_empty()
}

/// Returns whether a node with a healthy clock may have deleted the session's record by `at_us`.
fn may_record_be_deleted(oracle: &Oracle, session: SessionId, at_us: u64) -> bool {
    let shape = &oracle.plan().shape;
    let margin_us = 1_000 * shape.expired_session_retention_ms;
    oracle.earliest_absolute_deadline_us(session).is_none_or(|deadline_us| at_us >= deadline_us + margin_us)
}

/// Returns whether the session may reach its idle timeout while the replicas are compared at the end of the
/// simulation. They could then differ, because each node drops expired content independently.
///
/// Only a full-stack simulation is affected, because it inspects the nodes one at a time. The liveness
/// invariant (I17) then checks that all replicas were equal at some point.
fn may_expire_during_replica_comparison(oracle: &Oracle, session: SessionId, at_us: u64) -> bool {
    oracle.plan().level == SimulationDetailLevel::FullStack
        && (oracle.earliest_idle_deadline_us(session).is_none_or(|deadline_us| at_us >= deadline_us)
            || oracle.may_have_policy_tombstone(session))
}

#[cfg(test)]
mod tests {
    use super::super::testing::{NODES, TestRun, default_op, live_with};
    use super::*;
    use crate::internal::plan::{Action, PlannedOperation};
    use crate::internal::record::{RequestRejectionReason, RequestResult};

    fn run_in_comparison_phase() -> TestRun<ConvergenceInvariant> {
        let mut run =
            TestRun::new(ConvergenceInvariant::default()).with_operations(&[default_op(Action::Create)]);
        run.ack_write(0, NODES[0]).advance_ms(1_000).enter_phase(RecordedSimulationPhase::ReplicaComparison);
        run
    }

    fn sample_with_digest(digest: u128) -> NodeSample {
        NodeSample {
            digests_by_partition: [(0, digest)].into(),
            record_count: u64::from(digest > 0),
            ..NodeSample::default()
        }
    }

    fn finish_with_digests(
        run: &mut TestRun<ConvergenceInvariant>,
        digests: [u128; 2],
    ) -> Result<(), String> {
        for (node, digest) in NODES.into_iter().zip(digests) {
            run.record(RunEvent::NodeStateSampled { node, sample: sample_with_digest(digest) })?;
        }
        run.finish()
    }

    #[test]
    fn requires_equal_and_nonempty_digests() {
        assert_eq!(finish_with_digests(&mut run_in_comparison_phase(), [7, 7]), Ok(()));
        assert!(
            finish_with_digests(&mut run_in_comparison_phase(), [7, 8]).unwrap_err().contains("partition 0")
        );
        assert!(
            finish_with_digests(&mut run_in_comparison_phase(), [0, 0]).unwrap_err().contains("must exist")
        );
    }

    #[test]
    fn ignores_removed_node() {
        let diverged_run = || {
            let mut run = run_in_comparison_phase();
            assert!(finish_with_digests(&mut run, [7, 8]).is_err());
            run.probe(NODES[0], live_with(|_| {}), 5).unwrap();
            run.probe(NODES[1], live_with(|_| {}), 6).unwrap();
            run
        };
        assert!(diverged_run().set_node_state(NODES[1], NodeState::Unready).finish().is_err());
        assert_eq!(diverged_run().set_node_state(NODES[1], NodeState::Removed).finish(), Ok(()));
    }

    #[test]
    fn requires_equal_state_hashes() {
        let mut run = run_in_comparison_phase();
        run.probe(NODES[0], live_with(|_| {}), 5).unwrap();
        run.probe(NODES[1], live_with(|_| {}), 5).unwrap();
        assert_eq!(run.finish(), Ok(()));
        run.probe(NODES[1], live_with(|_| {}), 6).unwrap();
        assert!(run.finish().is_err());
    }

    #[test]
    fn rejects_pending_repair_of_record_deleted_elsewhere() {
        let mut run = run_in_comparison_phase();
        run.probe(NODES[0], ObservedSessionState::MissingSomeWrites, LOST_RECORD_SENTINEL_HASH).unwrap();
        assert_eq!(run.finish(), Ok(()));
        run.probe(NODES[1], ObservedSessionState::Absent, 0).unwrap();
        assert!(run.finish().unwrap_err().contains("still waiting"));
        run.probe(NODES[0], ObservedSessionState::MissingSomeWrites, 7).unwrap();
        assert_eq!(run.finish(), Ok(()), "an incomplete record must be treated like a complete one");
    }

    #[test]
    fn allows_expired_record_to_remain_on_some_replicas() {
        let mut run = run_in_comparison_phase();
        run.advance_ms(3_600_000 + 1_000);
        run.probe(NODES[0], ObservedSessionState::Absent, 5).unwrap();
        run.probe(NODES[1], ObservedSessionState::Absent, 0).unwrap();
        assert_eq!(finish_with_digests(&mut run, [7, 0]), Ok(()));
    }

    #[test]
    fn rejected_create_does_not_excuse_digest_mismatch() {
        let other = PlannedOperation { session: SessionId(1), ..default_op(Action::Create) };
        for (result, is_violation) in [
            (RequestResult::Rejected(RequestRejectionReason::Unavailable), true),
            (RequestResult::OutcomeUnknown, false),
        ] {
            let mut run = TestRun::new(ConvergenceInvariant::default())
                .with_operations(&[default_op(Action::Create), other]);
            run.execute(1, result.clone()).unwrap();
            run.advance_ms(3_600_000 + 1_000)
                .ack_write(0, NODES[0])
                .enter_phase(RecordedSimulationPhase::ReplicaComparison);
            assert_eq!(finish_with_digests(&mut run, [7, 8]).is_err(), is_violation, "{result:?}");
        }
    }

    #[test]
    fn allows_digest_mismatch_from_lapse_only_at_full_level() {
        for (level, after_ms, is_violation) in [
            (SimulationDetailLevel::FullStack, 2_000, true),
            (SimulationDetailLevel::FullStack, 7_000, false),
            (SimulationDetailLevel::Core, 7_000, true),
        ] {
            let mut run = TestRun::new(ConvergenceInvariant::default())
                .with_operations(&[default_op(Action::Create)])
                .modify_plan(|plan| {
                    plan.level = level;
                    plan.shape.idle_timeout_ms = 6_000;
                });
            run.ack_write(0, NODES[0])
                .advance_ms(after_ms)
                .enter_phase(RecordedSimulationPhase::ReplicaComparison);
            assert_eq!(finish_with_digests(&mut run, [7, 8]).is_err(), is_violation, "{level:?} {after_ms}");
        }
    }
}
