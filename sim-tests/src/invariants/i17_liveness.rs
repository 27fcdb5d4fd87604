//! I17: after all faults end, pending requests get responses and new requests succeed in every region.

use std::collections::{BTreeMap, BTreeSet};

use super::Invariant;
use crate::internal::record::{ObservedSessionState, RecordedSimulationPhase, RequestResult, RunEvent};
use crate::oracle::{Oracle, RequestId};

/// Checks that the cluster recovers after all faults have ended: every pending request completes, and every
/// new request succeeds.
///
/// A write that waits for other replicas must be confirmed within the plan's `converge_ms_max`. Invariant I1
/// checks that the replicas converge.
#[derive(Default)]
pub(crate) struct LivenessInvariant {
    pending_liveness_check_indexes: BTreeSet<usize>,
    /// The planned requests that are in flight, each with its send time in microseconds.
    pending_requests: BTreeMap<RequestId, u64>,
    faults_ended_at_us: Option<u64>,
}

impl Invariant for LivenessInvariant {
    fn id(&self) -> &'static str {
        "I17"
    }

    fn check_event(&mut self, at_us: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        let is_liveness_check = |operation_index: &usize| *operation_index >= oracle.plan().operations.len();
        match event {
            RunEvent::RequestSent { operation_index, .. } if is_liveness_check(operation_index) => {
                self.pending_liveness_check_indexes.insert(*operation_index);
            }
            RunEvent::RequestCompleted { operation_index, result, .. }
                if is_liveness_check(operation_index) =>
            {
                self.pending_liveness_check_indexes.remove(operation_index);
                let succeeded = match result {
                    RequestResult::Acknowledged { .. } => true,
                    RequestResult::Read { observed, .. } => matches!(observed, ObservedSessionState::Live(_)),
                    _ => false,
                };
                if !succeeded {
                    return Err(format!("request {operation_index} (liveness check) failed with {result:?}"));
                }
            }
            RunEvent::RequestSent { operation_index, is_retry, .. } => {
                self.pending_requests.insert((*operation_index, *is_retry), at_us);
            }
            RunEvent::RequestCompleted { operation_index, is_retry, result } => {
                let sent_us = self.pending_requests.remove(&(*operation_index, *is_retry));
                if matches!(result, RequestResult::AppliedButUnconfirmed { .. }) {
                    return self.check_write_confirmed_in_time(*operation_index, sent_us, at_us, oracle);
                }
            }
            RunEvent::EndedEarlyWithDeferredWrites
                if !oracle.cluster_history().had_any_clock_fault(at_us) =>
            {
                return Err("writes were deferred although every clock was correct".into());
            }
            RunEvent::PhaseStarted(RecordedSimulationPhase::Heal) => self.faults_ended_at_us = Some(at_us),
            RunEvent::PhaseStarted(
                RecordedSimulationPhase::LivenessCheck | RecordedSimulationPhase::ReplicaComparison,
            ) => {
                return self.check_no_pending_requests();
            }
            _ => {}
        }
        Ok(())
    }

    fn check_end_of_run(&mut self, _: &Oracle) -> Result<(), String> {
        self.check_no_pending_requests()
    }
}

impl LivenessInvariant {
    /// Fails if a write timed out waiting for other replicas to confirm it, although it had waited for at
    /// least `converge_ms_max` after all faults ended.
    fn check_write_confirmed_in_time(
        &self,
        operation: usize,
        sent_us: Option<u64>,
        at_us: u64,
        oracle: &Oracle,
    ) -> Result<(), String> {
        let (Some(sent_us), Some(healed_us)) = (sent_us, self.faults_ended_at_us) else { return Ok(()) };
        let waited_us = at_us.saturating_sub(sent_us.max(healed_us));
        if waited_us < 1_000 * oracle.plan().converge_ms_max {
            return Ok(());
        }
        let waited_s = waited_us / 1_000_000;
        Err(format!(
            "request {operation} waited {waited_s} s after all faults ended, but too few replicas \
            confirmed it"
        ))
    }

    fn check_no_pending_requests(&self) -> Result<(), String> {
        if let Some((operation, _)) = self.pending_requests.keys().next() {
            return Err(format!("request {operation} got no response although all faults had ended"));
        }
        match self.pending_liveness_check_indexes.first() {
            Some(operation) => Err(format!("request {operation} (liveness check) got no response")),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{NODES, TestRun, default_op, live_with};
    use super::*;
    use crate::internal::plan::{Action, Fault};
    use crate::internal::record::RequestRejectionReason;

    fn run_in_liveness_phase() -> TestRun<LivenessInvariant> {
        let mut run =
            TestRun::new(LivenessInvariant::default()).with_operations(&[default_op(Action::Create)]);
        run.time_out(0).enter_phase(RecordedSimulationPhase::LivenessCheck);
        run
    }

    #[test]
    fn pending_write_must_be_confirmed_in_time_after_heal() {
        let partial_success = RequestResult::AppliedButUnconfirmed { node: NODES[0] };
        let complete_after = |before_ms, after_ms, result: &RequestResult| {
            let planned = default_op(Action::Create);
            let mut run = TestRun::new(LivenessInvariant::default())
                .with_operations(&[planned])
                .modify_plan(|plan| plan.converge_ms_max = 9_000);
            run.send(0)
                .advance_ms(before_ms)
                .enter_phase(RecordedSimulationPhase::Heal)
                .advance_ms(after_ms)
                .complete(0, result.clone())
        };
        assert!(complete_after(1, 9_000, &partial_success).is_err());
        assert_eq!(complete_after(9_000, 8_998, &partial_success), Ok(()));
        assert_eq!(complete_after(1, 9_000, &RequestResult::Acknowledged { node: NODES[0] }), Ok(()));
    }

    #[test]
    fn deferred_writes_require_clock_fault() {
        assert!(run_in_liveness_phase().record(RunEvent::EndedEarlyWithDeferredWrites).is_err());
        let fault = Fault::ClockStep { node: NODES[0], by_ms: 3_600_000 };
        let mut run = TestRun::new(LivenessInvariant::default()).with_faults(&[fault]);
        assert_eq!(run.start_fault(0).record(RunEvent::EndedEarlyWithDeferredWrites), Ok(()));
    }

    #[test]
    fn only_liveness_requests_must_succeed() {
        assert_eq!(
            run_in_liveness_phase().execute(1, RequestResult::Acknowledged { node: NODES[0] }),
            Ok(())
        );
        assert_eq!(run_in_liveness_phase().read(1, NODES[0], live_with(|_| {})), Ok(()));
        assert!(run_in_liveness_phase().read(1, NODES[0], ObservedSessionState::Absent).is_err());
        assert!(run_in_liveness_phase().reject(1, RequestRejectionReason::Unavailable).is_err());
        assert!(run_in_liveness_phase().execute(1, RequestResult::OutcomeUnknown).is_err());
        assert_eq!(run_in_liveness_phase().finish(), Ok(()));
        assert!(run_in_liveness_phase().send(1).finish().is_err());
    }

    #[test]
    fn planned_requests_must_complete_before_liveness_phase() {
        let mut run =
            TestRun::new(LivenessInvariant::default()).with_operations(&[default_op(Action::Create)]);
        run.send(0).enter_phase(RecordedSimulationPhase::Heal);
        assert!(run.finish().is_err());
        assert!(run.record(RunEvent::PhaseStarted(RecordedSimulationPhase::LivenessCheck)).is_err());
        run.retry(0, RequestResult::OutcomeUnknown).unwrap();
        assert!(run.finish().is_err(), "a completed retry must not complete the original request");
        run.complete(0, RequestResult::OutcomeUnknown).unwrap();
        assert_eq!(run.record(RunEvent::PhaseStarted(RecordedSimulationPhase::LivenessCheck)), Ok(()));
    }
}
