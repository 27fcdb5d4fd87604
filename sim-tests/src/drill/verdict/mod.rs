//! Summarizes the runs of a drill for an operator: invariant violations, convergence time, how long
//! logged-out sessions were still accepted, and availability.

mod availability;
mod convergence;
mod exposure;
mod gossip;
mod requests;

use std::collections::BTreeMap;

pub use availability::RequestStats;

use self::exposure::AccessAfterLogoutReport;
use crate::SimulationAborted;
use crate::internal::RunFailure;
use crate::internal::plan::Plan;
use crate::internal::prose::{
    ClusterNames, describe_fault, describe_runs_ended_by_clock_fault, format_count, format_duration_ms,
};
use crate::internal::record::{RequestResult, RunEvent, RunOutcome};

/// The combined results of all runs of a drill (a simulated outage), over all seeds.
#[derive(Debug, Default)]
pub struct DrillResults {
    run_count: u64,
    total_simulated_us: u64,
    acknowledged_write_count: u64,
    longest_convergence_ms: Option<u64>,
    /// The number of runs that stopped early without violating an invariant. A run stops early if a clock
    /// fault gave writes future timestamps: other nodes delay those writes, so the replicas cannot be
    /// compared at the end.
    runs_ended_early_by_clock_fault: u64,
    /// The number of planned faults that could not be applied, over all runs.
    skipped_fault_count: u64,
    /// The seed and the failure message of each failed run.
    failed_seeds_and_messages: Vec<(u64, String)>,
    /// A sentence that reports how much bandwidth nodes spent on gossip. It comes from the first run that
    /// measured this.
    gossip_traffic_summary: Option<String>,
    /// Request statistics by region index. Each value is a pair: `(requests sent with no fault active,
    /// requests sent during a fault)`.
    normal_and_fault_stats_by_region: BTreeMap<usize, (RequestStats, RequestStats)>,
    access_after_logout: AccessAfterLogoutReport,
}

impl DrillResults {
    /// Adds a finished run to the combined results. The run must have recorded all of its events
    /// (`keep_timeline`), because the statistics are computed from them.
    pub fn record_run(&mut self, plan: &Plan, outcome: &RunOutcome) {
        self.run_count += 1;
        self.total_simulated_us += outcome.simulated_duration_us;
        self.acknowledged_write_count += outcome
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
        self.longest_convergence_ms =
            self.longest_convergence_ms.max(convergence::convergence_time_ms(&outcome.timeline));
        self.gossip_traffic_summary =
            self.gossip_traffic_summary.take().or_else(|| gossip::describe_gossip_traffic(&outcome.timeline));
        self.runs_ended_early_by_clock_fault +=
            u64::from(outcome.ended_early_on_future_timestamps && outcome.violation.is_none());
        // A violation stops the run, so its remaining faults were not skipped but never reached.
        if outcome.violation.is_none() {
            self.skipped_fault_count +=
                (plan.faults.len() as u64).saturating_sub(outcome.started_fault_count);
        }
        self.failed_seeds_and_messages
            .extend(RunFailure::from_outcome(plan, outcome).map(|failing| (plan.seed, failing.description)));
        let requests = requests::completed_requests(plan, &outcome.timeline);
        availability::count_requests_by_region(plan, &requests, &mut self.normal_and_fault_stats_by_region);
        self.access_after_logout.record_run(plan, &requests);
    }

    /// Adds a run that could not finish, for example because the simulated code panicked. It counts as a
    /// failure.
    pub fn record_unfinished_run(&mut self, seed: u64, error: &SimulationAborted) {
        self.run_count += 1;
        self.failed_seeds_and_messages.push((seed, error.to_string()));
    }

    /// Returns the seed of the first failure that was recorded, if any.
    #[must_use]
    pub fn first_failed_seed(&self) -> Option<u64> {
        self.failed_seeds_and_messages.first().map(|(seed, _)| *seed)
    }

    /// Formats the combined results of all runs as lines of text. `plan` can be the simulation plan of any of
    /// these runs, because they all have the same cluster and faults.
    #[must_use]
    pub fn summary_lines(&self, plan: &Plan) -> Vec<String> {
        let mut lines = vec![self.format_overview_line(plan)];
        let names = ClusterNames::new(&plan.shape);
        lines.extend(plan.faults.iter().map(|planned| {
            let from = format_duration_ms(planned.start_at_ms);
            let lasts = format_duration_ms(planned.lasts_ms);
            format!("  at {from}, for {lasts}: {}", describe_fault(&planned.fault, &names))
        }));
        lines.push(String::new());
        lines.push(self.format_pass_or_fail_line());
        lines.extend(
            self.failed_seeds_and_messages.iter().map(|(seed, message)| format!("  seed {seed}: {message}")),
        );
        lines.extend(
            describe_runs_ended_by_clock_fault(self.runs_ended_early_by_clock_fault)
                .map(|runs| format!("Note: {runs}, so convergence was not checked there.")),
        );
        if self.skipped_fault_count > 0 {
            let skipped = format_count(self.skipped_fault_count, "planned fault");
            lines.push(format!("Note: {skipped} could not be applied to this cluster, and did not happen."));
        }
        lines.push(self.describe_convergence_time(plan));
        lines.extend(self.gossip_traffic_summary.clone());
        lines.push(String::new());
        lines.extend(self.access_after_logout.summary_lines(plan, &names));
        lines.push(String::new());
        lines.extend(availability::format_availability_table(&self.normal_and_fault_stats_by_region, &names));
        lines
    }

    fn format_overview_line(&self, plan: &Plan) -> String {
        let regions = format_count(plan.shape.regions.len() as u64, "region");
        let faults = plan.faults.len() as u64;
        format!(
            "{} on {regions} and {}, {} of simulated time in total, {} per run:",
            format_count(self.run_count, "run"),
            format_count(plan.shape.initial_node_count(), "node"),
            format_duration_ms(self.total_simulated_us / 1_000),
            format_count(faults, "fault"),
        )
    }

    fn format_pass_or_fail_line(&self) -> String {
        let writes = self.acknowledged_write_count;
        if self.failed_seeds_and_messages.is_empty() && writes == 0 {
            return "INCONCLUSIVE. No invariant was violated, but no write was acknowledged either."
                .to_owned();
        }
        if self.failed_seeds_and_messages.is_empty() {
            return format!(
                "PASSED. No invariant was violated in {}.",
                format_count(writes, "acknowledged write")
            );
        }
        let failed_runs = format_count(self.failed_seeds_and_messages.len() as u64, "run");
        format!("FAILED. An invariant was violated in {failed_runs} of {}:", self.run_count)
    }

    fn describe_convergence_time(&self, plan: &Plan) -> String {
        let limit = format_duration_ms(plan.converge_ms_max);
        match self.longest_convergence_ms {
            Some(took_ms) => format!(
                "Replicas converged within {} of the end of the workload (limit: {limit}).",
                format_duration_ms(took_ms)
            ),
            None => format!("Convergence time was not measured (limit: {limit})."),
        }
    }
}
