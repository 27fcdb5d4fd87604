//! Reduces a failing plan to a smaller plan that violates the same invariant.
//!
//! Each round applies delta debugging (Zeller and Hildebrandt, 2002) to the faults and operations. It then
//! removes regions, nodes, clients and sessions, shortens times, and simplifies settings. Rounds repeat until
//! the plan stops changing.

mod lists;
mod places;
mod settings;
mod times;

use crate::plan::Plan;

/// The ID of the first invariant that a plan violates.
pub type Failure = String;

/// The progress of shrinking, reported after each run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The number of candidate plans that have been run.
    pub runs: u64,
    /// The number of faults in the smallest failing plan so far.
    pub faults: usize,
    /// The number of operations in the smallest failing plan so far.
    pub operations: usize,
}

/// The result of shrinking a plan.
#[derive(Clone, Debug)]
pub struct Shrunk {
    /// The smallest plan found that still violates the same invariant.
    pub plan: Plan,
    /// The number of candidate plans that were run.
    pub runs: u64,
    /// Whether shrinking finished before it reached the limit on runs.
    pub is_minimal: bool,
}

/// Runs smaller candidate plans, and keeps each one that still violates the target invariant.
struct Shrinker<'a> {
    best: Plan,
    failure: &'a str,
    runs: u64,
    runs_max: u64,
    run: &'a mut dyn FnMut(&Plan) -> Option<Failure>,
    progress: &'a mut dyn FnMut(Progress),
}

impl Shrinker<'_> {
    /// Runs a candidate, and keeps it as the smallest plan if it violates the target invariant. Returns
    /// whether the candidate was kept.
    fn accepts(&mut self, candidate: Plan) -> bool {
        if candidate == self.best || !self.may_run() {
            return false;
        }
        self.runs += 1;
        let fails = (self.run)(&candidate).as_deref() == Some(self.failure);
        if fails {
            self.best = candidate;
        }
        (self.progress)(Progress {
            runs: self.runs,
            faults: self.best.faults.len(),
            operations: self.best.operations.len(),
        });
        fails
    }

    fn may_run(&self) -> bool {
        self.runs < self.runs_max
    }

    /// Applies `change` to a copy of the smallest plan, and keeps the copy if it still fails. Returns whether
    /// the copy was kept.
    fn change(&mut self, change: impl FnOnce(&mut Plan)) -> bool {
        let mut candidate = self.best.clone();
        change(&mut candidate);
        self.accepts(candidate)
    }
}

/// Shrinks a plan that violates `target_invariant`, using at most `runs_max` runs. The `run` callback runs a
/// plan and returns the invariant that it violates, if any.
pub fn shrink(
    plan: Plan,
    failure: &str,
    runs_max: u64,
    mut run: impl FnMut(&Plan) -> Option<Failure>,
    mut progress: impl FnMut(Progress),
) -> Shrunk {
    let mut shrinker =
        Shrinker { best: plan, failure, runs: 0, runs_max, run: &mut run, progress: &mut progress };
    loop {
        let before = shrinker.best.clone();
        lists::shrink(&mut shrinker);
        places::shrink(&mut shrinker);
        times::shrink(&mut shrinker);
        settings::shrink(&mut shrinker);
        if shrinker.best == before || !shrinker.may_run() {
            break;
        }
    }
    let is_minimal = shrinker.may_run();
    Shrunk { plan: shrinker.best, runs: shrinker.runs, is_minimal }
}

#[cfg(test)]
mod tests;
