//! Pairs each planned request of a run with its response.

use std::collections::BTreeMap;

use crate::internal::plan::{Plan, PlannedOperation};
use crate::internal::record::{RecordedSimulationPhase, RequestResult, RunEvent};

/// A planned request, together with its result and timing.
pub(super) struct CompletedRequest<'a> {
    pub(super) planned_operation: &'a PlannedOperation,
    pub(super) result: &'a RequestResult,
    pub(super) sent_at_us: u64,
    pub(super) completed_at_us: u64,
    /// Whether a fault was active when the request was sent.
    pub(super) was_sent_during_fault: bool,
}

/// Returns a run's completed requests, ordered by completion time. Omits the liveness checks that the
/// simulator sends after the faults end, because they are not part of the planned workload.
pub(super) fn completed_requests<'a>(
    plan: &'a Plan,
    timeline: &'a [(u64, RunEvent)],
) -> Vec<CompletedRequest<'a>> {
    let mut active_faults = 0_usize;
    let mut healed = false;
    let mut in_flight: BTreeMap<(usize, bool), (u64, bool)> = BTreeMap::new();
    let mut requests = Vec::new();
    for (at_us, event) in timeline {
        match event {
            RunEvent::FaultStarted { .. } => active_faults += 1,
            RunEvent::FaultEnded { .. } => active_faults = active_faults.saturating_sub(1),
            RunEvent::PhaseStarted(phase) => healed |= *phase != RecordedSimulationPhase::Chaos,
            RunEvent::RequestSent { operation_index, is_retry, .. } => {
                in_flight.insert((*operation_index, *is_retry), (*at_us, active_faults > 0 && !healed));
            }
            RunEvent::RequestCompleted { operation_index, is_retry, result } => {
                let Some((sent_at_us, was_sent_during_fault)) =
                    in_flight.remove(&(*operation_index, *is_retry))
                else {
                    continue;
                };
                let Some(planned_operation) = plan.operations.get(*operation_index) else { continue };
                requests.push(CompletedRequest {
                    planned_operation,
                    result,
                    sent_at_us,
                    completed_at_us: *at_us,
                    was_sent_during_fault,
                });
            }
            _ => {}
        }
    }
    requests
}
