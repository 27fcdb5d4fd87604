//! Shrinks a plan by shortening its workload and its faults.

use super::PlanShrinker;
use crate::internal::plan::Plan;

/// The shortest duration to which the shrinker reduces a plan's chaos phase, in which clients send requests
/// and faults are injected.
const CHAOS_PHASE_DURATION_MS_MIN: u64 = 100;

pub(super) fn shorten_schedule(shrinker: &mut PlanShrinker<'_>) {
    shrinker
        .try_change(|plan| plan.chaos_duration_ms = schedule_end_ms(plan).max(CHAOS_PHASE_DURATION_MS_MIN));
    while shrinker.smallest_plan.chaos_duration_ms > CHAOS_PHASE_DURATION_MS_MIN
        && shrinker.try_change(halve_all_times)
    {}
    for fault in 0..shrinker.smallest_plan.faults.len() {
        while shrinker.smallest_plan.faults[fault].lasts_ms > 1
            && shrinker.try_change(|plan| plan.faults[fault].lasts_ms /= 2)
        {}
    }
    shrinker.try_change(remove_initial_delay);
    shrinker
        .try_change(|plan| plan.chaos_duration_ms = schedule_end_ms(plan).max(CHAOS_PHASE_DURATION_MS_MIN));
}

/// Returns the time in milliseconds by which all of the plan's operations have started and all of its faults
/// have ended.
fn schedule_end_ms(plan: &Plan) -> u64 {
    let operation_ends = plan.operations.iter().map(|operation| operation.at_ms + 1);
    let faults = plan.faults.iter().map(|planned| planned.start_at_ms + planned.lasts_ms + 1);
    operation_ends.chain(faults).max().unwrap_or(0)
}

fn halve_all_times(plan: &mut Plan) {
    plan.chaos_duration_ms /= 2;
    plan.operations.iter_mut().for_each(|operation| operation.at_ms /= 2);
    for planned in &mut plan.faults {
        planned.start_at_ms /= 2;
        planned.lasts_ms /= 2;
    }
}

/// Shifts all operations and faults earlier, so that the first one starts at time 0.
fn remove_initial_delay(plan: &mut Plan) {
    let operation_starts = plan.operations.iter().map(|operation| operation.at_ms);
    let Some(first_ms) = operation_starts.chain(plan.faults.iter().map(|planned| planned.start_at_ms)).min()
    else {
        return;
    };
    plan.operations.iter_mut().for_each(|operation| operation.at_ms -= first_ms);
    plan.faults.iter_mut().for_each(|planned| planned.start_at_ms -= first_ms);
}
