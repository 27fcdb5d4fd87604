//! Pairs each planned request of a run with its response.

use std::collections::BTreeMap;

use crate::plan::{Plan, PlannedOperation};
use crate::record::{Answer, Happening, Phase};

/// A planned request, together with its result and timing.
pub(super) struct Request<'a> {
    pub(super) planned: &'a PlannedOperation,
    pub(super) answer: &'a Answer,
    pub(super) sent_us: u64,
    pub(super) answered_us: u64,
    /// Whether a fault was active when the request was sent.
    pub(super) during_fault: bool,
}

/// Returns a run's completed requests in the order of their responses. Omits the requests of the liveness
/// phase, which are not in the plan.
pub(super) fn of_run<'a>(plan: &'a Plan, timeline: &'a [(u64, Happening)]) -> Vec<Request<'a>> {
    let mut active_faults = 0_usize;
    let mut healed = false;
    let mut in_flight: BTreeMap<(usize, bool), (u64, bool)> = BTreeMap::new();
    let mut requests = Vec::new();
    for (at_us, happening) in timeline {
        match happening {
            Happening::FaultBegan { .. } => active_faults += 1,
            Happening::FaultEnded { .. } => active_faults = active_faults.saturating_sub(1),
            Happening::Phase(phase) => healed |= *phase != Phase::Chaos,
            Happening::Invoked { operation, again, .. } => {
                in_flight.insert((*operation, *again), (*at_us, active_faults > 0 && !healed));
            }
            Happening::Answered { operation, again, answer } => {
                let Some((sent_us, during_fault)) = in_flight.remove(&(*operation, *again)) else { continue };
                let Some(planned) = plan.operations.get(*operation) else { continue };
                requests.push(Request { planned, answer, sent_us, answered_us: *at_us, during_fault });
            }
            _ => {}
        }
    }
    requests
}
