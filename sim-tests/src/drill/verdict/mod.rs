//! Summarizes the runs of a drill for an operator: violations, convergence time, logout exposure and
//! availability.

mod calls;
mod converge;
mod exposure;
mod gossip;
mod requests;

use std::collections::BTreeMap;

pub use calls::Calls;

use self::exposure::Exposures;
use crate::plan::Plan;
use crate::prose::{Names, count, duration, fault, held_back};
use crate::record::{Answer, Happening, Outcome};
use crate::{Failing, RunError};

/// The combined results of all runs of a drill.
#[derive(Debug, Default)]
pub struct Verdict {
    runs: u64,
    simulated_us: u64,
    writes_acknowledged: u64,
    converged_ms_max: Option<u64>,
    /// The number of runs that violated no invariant, but ended before the comparison phase because of
    /// deferred writes.
    held_back: u64,
    /// The number of planned faults that could not be applied, over all runs.
    skipped_faults: u64,
    /// The seed and the failure message of each failed run.
    failures: Vec<(u64, String)>,
    /// The description of gossip traffic, from the first run that measured it.
    gossip: Option<String>,
    /// The request results by region index: first those sent with no fault, then those sent during a fault.
    calls: BTreeMap<usize, (Calls, Calls)>,
    exposures: Exposures,
}

impl Verdict {
    /// Adds a finished run to the verdict. The run must have kept its timeline.
    pub fn add(&mut self, plan: &Plan, outcome: &Outcome) {
        self.runs += 1;
        self.simulated_us += outcome.simulated_us;
        self.writes_acknowledged += outcome
            .timeline
            .iter()
            .filter(|(_, happening)| {
                matches!(
                    happening,
                    Happening::Answered { answer: Answer::Acknowledged { .. }, again: false, .. }
                )
            })
            .count() as u64;
        self.converged_ms_max = self.converged_ms_max.max(converge::took_ms(&outcome.timeline));
        self.gossip = self.gossip.take().or_else(|| gossip::describe(&outcome.timeline));
        self.held_back += u64::from(outcome.is_held_back && outcome.violation.is_none());
        // A violation stops the run, so its remaining faults were not skipped but never reached.
        if outcome.violation.is_none() {
            self.skipped_faults += (plan.faults.len() as u64).saturating_sub(outcome.faults_begun);
        }
        self.failures.extend(Failing::shown_by(plan, outcome).map(|failing| (plan.seed, failing.detail)));
        let requests = requests::of_run(plan, &outcome.timeline);
        calls::count(plan, &requests, &mut self.calls);
        self.exposures.add(plan, &requests);
    }

    /// Adds a run that could not finish, for example because the simulated code panicked. It counts as a
    /// failure.
    pub fn add_unfinished(&mut self, seed: u64, error: &RunError) {
        self.runs += 1;
        self.failures.push((seed, error.to_string()));
    }

    /// Returns the seed of the first failure that was recorded, if any.
    #[must_use]
    pub fn failed_seed(&self) -> Option<u64> {
        self.failures.first().map(|(seed, _)| *seed)
    }

    /// Formats the verdict as lines of text. `plan` can be the plan of any run, because all runs have the
    /// same cluster and faults.
    #[must_use]
    pub fn lines(&self, plan: &Plan) -> Vec<String> {
        let mut lines = vec![self.done(plan)];
        let names = Names::new(&plan.shape);
        lines.extend(plan.faults.iter().map(|planned| {
            let (from, lasts) = (duration(planned.at_ms), duration(planned.lasts_ms));
            format!("  at {from}, for {lasts}: {}", fault(&planned.fault, &names))
        }));
        lines.push(String::new());
        lines.push(self.kept());
        lines.extend(self.failures.iter().map(|(seed, said)| format!("  seed {seed}: {said}")));
        lines.extend(
            held_back(self.held_back)
                .map(|runs| format!("Note: {runs}, so convergence was not checked there.")),
        );
        if self.skipped_faults > 0 {
            let skipped = count(self.skipped_faults, "planned fault");
            lines.push(format!("Note: {skipped} could not be applied to this cluster, and did not happen."));
        }
        lines.push(self.converged(plan));
        lines.extend(self.gossip.clone());
        lines.push(String::new());
        lines.extend(self.exposures.lines(plan, &names));
        lines.push(String::new());
        lines.extend(calls::table(&self.calls, &names));
        lines
    }

    fn done(&self, plan: &Plan) -> String {
        let regions = count(plan.shape.regions.len() as u64, "region");
        let faults = plan.faults.len() as u64;
        format!(
            "{} on {regions} and {}, {} of simulated time in total, {} per run:",
            count(self.runs, "run"),
            count(plan.shape.nodes(), "node"),
            duration(self.simulated_us / 1_000),
            count(faults, "fault"),
        )
    }

    fn kept(&self) -> String {
        let writes = self.writes_acknowledged;
        if self.failures.is_empty() && writes == 0 {
            return "INCONCLUSIVE. No invariant was violated, but no write was acknowledged either."
                .to_owned();
        }
        if self.failures.is_empty() {
            return format!("PASSED. No invariant was violated in {}.", count(writes, "acknowledged write"));
        }
        let broken = count(self.failures.len() as u64, "run");
        format!("FAILED. An invariant was violated in {broken} of {}:", self.runs)
    }

    fn converged(&self, plan: &Plan) -> String {
        let limit = duration(plan.converge_ms_max);
        match self.converged_ms_max {
            Some(took_ms) => format!(
                "Replicas converged within {} of the end of the workload (limit: {limit}).",
                duration(took_ms)
            ),
            None => format!("Convergence time was not measured (limit: {limit})."),
        }
    }
}
