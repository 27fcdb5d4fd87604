//! Reduces a failing plan to a smaller plan that violates the same invariant.
//!
//! Each round applies delta debugging (Zeller and Hildebrandt, 2002) to the faults and operations. It then
//! removes regions, nodes, clients and sessions, shortens times, and simplifies settings. Rounds repeat until
//! the plan stops changing.

mod cluster;
mod faults_and_operations;
mod settings;
mod times;

use crate::internal::plan::Plan;

/// The ID of an invariant, such as `I6`.
pub type InvariantId = String;

/// The progress of reducing a failing simulation plan, which is reported after each attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShrinkProgress {
    /// The number of candidate plans that have been run.
    pub run_count: u64,
    /// The number of faults in the smallest failing plan so far.
    pub fault_count: usize,
    /// The number of operations in the smallest failing plan so far.
    pub operation_count: usize,
}

/// The result of reducing a failing simulation plan to a smaller one.
#[derive(Clone, Debug)]
pub struct ShrinkResult {
    /// The smallest plan found that still violates the same invariant.
    pub smallest_plan: Plan,
    /// The number of candidate plans that were run.
    pub run_count: u64,
    /// Whether the search finished before it reached its run limit, which means that it found no way to make
    /// the plan smaller.
    pub is_minimal: bool,
}

/// Searches for a smaller version of a failing simulation plan. It runs candidate plans, and keeps each one
/// that still violates the same invariant.
struct PlanShrinker<'a> {
    smallest_plan: Plan,
    invariant_to_violate: &'a str,
    run_count: u64,
    total_runs_max: u64,
    run_plan: &'a mut dyn FnMut(&Plan) -> Option<InvariantId>,
    on_progress: &'a mut dyn FnMut(ShrinkProgress),
}

impl PlanShrinker<'_> {
    /// Simulates the `candidate` plan, and keeps it as the new smallest plan if it still violates the same
    /// invariant. Returns whether it was kept.
    fn try_candidate(&mut self, candidate: Plan) -> bool {
        if candidate == self.smallest_plan || !self.has_runs_left() {
            return false;
        }
        self.run_count += 1;
        let fails = (self.run_plan)(&candidate).as_deref() == Some(self.invariant_to_violate);
        if fails {
            self.smallest_plan = candidate;
        }
        (self.on_progress)(ShrinkProgress {
            run_count: self.run_count,
            fault_count: self.smallest_plan.faults.len(),
            operation_count: self.smallest_plan.operations.len(),
        });
        fails
    }

    fn has_runs_left(&self) -> bool {
        self.run_count < self.total_runs_max
    }

    /// Applies `change` to a copy of the smallest plan, and keeps the copy if it still fails. Returns whether
    /// the copy was kept.
    fn try_change(&mut self, change: impl FnOnce(&mut Plan)) -> bool {
        let mut candidate = self.smallest_plan.clone();
        change(&mut candidate);
        self.try_candidate(candidate)
    }
}

/// Reduces `plan` to a smaller plan that still violates `invariant_to_violate`, using at most `total_runs_max`
/// simulation runs. The `run` callback simulates a plan, and returns the invariant that it violates, if any.
pub fn shrink_plan(
    plan: Plan,
    invariant_to_violate: &str,
    total_runs_max: u64,
    mut run: impl FnMut(&Plan) -> Option<InvariantId>,
    mut progress: impl FnMut(ShrinkProgress),
) -> ShrinkResult {
    let mut shrinker = PlanShrinker {
        smallest_plan: plan,
        invariant_to_violate,
        run_count: 0,
        total_runs_max,
        run_plan: &mut run,
        on_progress: &mut progress,
    };
    loop {
        let before = shrinker.smallest_plan.clone();
        faults_and_operations::remove_faults_and_operations(&mut shrinker);
        cluster::shrink_cluster(&mut shrinker);
        times::shorten_schedule(&mut shrinker);
        settings::simplify_settings(&mut shrinker);
        if shrinker.smallest_plan == before || !shrinker.has_runs_left() {
            break;
        }
    }
    let is_minimal = shrinker.has_runs_left();
    ShrinkResult { smallest_plan: shrinker.smallest_plan, run_count: shrinker.run_count, is_minimal }
}

#[cfg(test)]
mod tests;
