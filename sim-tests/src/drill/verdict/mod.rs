//! Summarizes the runs of a drill for an operator: invariant violations, convergence time, how long
//! logged-out sessions were still accepted, and availability.

mod availability;
mod converge;
mod exposure;
mod gossip;
mod requests;

use std::collections::BTreeMap;

pub use availability::RequestStats;

use self::exposure::LogoutExposure;
use crate::plan::Plan;
use crate::prose::{ClusterNames, describe_fault, ended_early_note, format_duration_ms, pluralize};
use crate::record::{RequestResult, RunEvent, RunOutcome};
use crate::{RunError, RunFailure};

/// The combined results of all runs of a drill (a simulated outage), over all seeds.
#[derive(Debug, Default)]
pub struct Verdict {
    run_count: u64,
    simulated_us: u64,
    writes_acknowledged: u64,
    convergence_ms_max: Option<u64>,
    /// The number of runs that violated no invariant, but stopped before the final comparison of replicas.
    /// That happens when a clock fault creates writes with future timestamps, which other nodes hold back.
    runs_ended_early: u64,
    /// The number of planned faults that could not be applied, over all runs.
    skipped_faults: u64,
    /// The seed and the failure message of each failed run.
    failures: Vec<(u64, String)>,
    /// A sentence that reports how much bandwidth nodes spent on gossip. It comes from the first run that
    /// measured this.
    gossip_summary: Option<String>,
    /// The request statistics of each region, by region index. Each pair covers the requests sent while no
    /// fault was active, and those sent during a fault.
    requests_by_region: BTreeMap<usize, (RequestStats, RequestStats)>,
    exposures: LogoutExposure,
}

impl Verdict {
    /// Adds a finished run to the combined results. The run must have been started with `keep_timeline`,
    /// because the statistics are computed from its events.
    pub fn record_run(&mut self, plan: &Plan, outcome: &RunOutcome) {
        self.run_count += 1;
        self.simulated_us += outcome.simulated_us;
        self.writes_acknowledged += outcome
            .timeline
            .iter()
            .filter(|(_, event)| {
                matches!(
                    event,
                    RunEvent::RequestCompleted {
                        result: RequestResult::Acknowledged { .. },
                        is_retry: false,
                        ..
                    }
                )
            })
            .count() as u64;
        self.convergence_ms_max =
            self.convergence_ms_max.max(converge::convergence_time_ms(&outcome.timeline));
        self.gossip_summary =
            self.gossip_summary.take().or_else(|| gossip::describe_traffic(&outcome.timeline));
        self.runs_ended_early += u64::from(outcome.has_deferred_writes && outcome.violation.is_none());
        // A violation stops the run, so its remaining faults were not skipped but never reached.
        if outcome.violation.is_none() {
            self.skipped_faults += (plan.faults.len() as u64).saturating_sub(outcome.faults_started);
        }
        self.failures
            .extend(RunFailure::from_outcome(plan, outcome).map(|failing| (plan.seed, failing.detail)));
        let requests = requests::completed_requests(plan, &outcome.timeline);
        availability::count_by_region(plan, &requests, &mut self.requests_by_region);
        self.exposures.record_run(plan, &requests);
    }

    /// Adds a run that could not finish, for example because the simulated code panicked. It counts as a
    /// failure.
    pub fn record_unfinished_run(&mut self, seed: u64, error: &RunError) {
        self.run_count += 1;
        self.failures.push((seed, error.to_string()));
    }

    /// Returns the seed of the first failure that was recorded, if any.
    #[must_use]
    pub fn first_failed_seed(&self) -> Option<u64> {
        self.failures.first().map(|(seed, _)| *seed)
    }

    /// Formats the combined results as lines of text. `plan` can be the plan of any run, because all runs
    /// have the same cluster and faults.
    #[must_use]
    pub fn summary_lines(&self, plan: &Plan) -> Vec<String> {
        let mut lines = vec![self.overview_line(plan)];
        let names = ClusterNames::new(&plan.shape);
        lines.extend(plan.faults.iter().map(|planned| {
            let from = format_duration_ms(planned.at_ms);
            let lasts = format_duration_ms(planned.lasts_ms);
            format!("  at {from}, for {lasts}: {}", describe_fault(&planned.fault, &names))
        }));
        lines.push(String::new());
        lines.push(self.result_line());
        lines.extend(self.failures.iter().map(|(seed, message)| format!("  seed {seed}: {message}")));
        lines.extend(
            ended_early_note(self.runs_ended_early)
                .map(|runs| format!("Note: {runs}, so convergence was not checked there.")),
        );
        if self.skipped_faults > 0 {
            let skipped = pluralize(self.skipped_faults, "planned fault");
            lines.push(format!("Note: {skipped} could not be applied to this cluster, and did not happen."));
        }
        lines.push(self.convergence_line(plan));
        lines.extend(self.gossip_summary.clone());
        lines.push(String::new());
        lines.extend(self.exposures.summary_lines(plan, &names));
        lines.push(String::new());
        lines.extend(availability::format_table(&self.requests_by_region, &names));
        lines
    }

    fn overview_line(&self, plan: &Plan) -> String {
        let regions = pluralize(plan.shape.regions.len() as u64, "region");
        let faults = plan.faults.len() as u64;
        format!(
            "{} on {regions} and {}, {} of simulated time in total, {} per run:",
            pluralize(self.run_count, "run"),
            pluralize(plan.shape.node_count(), "node"),
            format_duration_ms(self.simulated_us / 1_000),
            pluralize(faults, "fault"),
        )
    }

    fn result_line(&self) -> String {
        let writes = self.writes_acknowledged;
        if self.failures.is_empty() && writes == 0 {
            return "INCONCLUSIVE. No invariant was violated, but no write was acknowledged either."
                .to_owned();
        }
        if self.failures.is_empty() {
            return format!(
                "PASSED. No invariant was violated in {}.",
                pluralize(writes, "acknowledged write")
            );
        }
        let failed_runs = pluralize(self.failures.len() as u64, "run");
        format!("FAILED. An invariant was violated in {failed_runs} of {}:", self.run_count)
    }

    fn convergence_line(&self, plan: &Plan) -> String {
        let limit = format_duration_ms(plan.converge_ms_max);
        match self.convergence_ms_max {
            Some(took_ms) => format!(
                "Replicas converged within {} of the end of the workload (limit: {limit}).",
                format_duration_ms(took_ms)
            ),
            None => format!("Convergence time was not measured (limit: {limit})."),
        }
    }
}
