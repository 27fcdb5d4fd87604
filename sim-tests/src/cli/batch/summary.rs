//! Formats the summary that `sojourn-sim run` prints after the last seed.

use std::time::Duration;

use sojourn_sim::internal::coverage::supported_fault_classes;
use sojourn_sim::internal::prose::{describe_runs_ended_by_clock_fault, format_count};

use super::BatchStats;
use crate::cli::output::Table;

impl BatchStats {
    /// Returns the summary of all runs as lines of text: which faults were exercised, the simulation speed,
    /// the request counts, and the failing seeds.
    pub(crate) fn summary_lines(&self, elapsed: Duration) -> Vec<String> {
        let mut lines = self.fault_coverage_table();
        lines.push(String::new());
        if let Some(coverage) = &self.admission_coverage {
            let mut table = Table::new(["admission case", "occurred in"]);
            for (case, runs) in coverage.run_counts() {
                table.add_row([case.to_owned(), format_count(runs, "run")]);
            }
            lines.extend(table.render());
            lines.push(String::new());
        }
        lines.push(format!(
            "{} in {:.1} s: {:.0} per minute, {:.1} times real time",
            format_count(self.completed_seed_count, "seed"),
            elapsed.as_secs_f64(),
            self.seeds_per_minute(elapsed),
            self.speedup_over_real_time(elapsed),
        ));
        lines.extend(self.describe_run_duration_and_faults());
        let counts = self.request_counts;
        lines.push(format!(
            "requests: {} succeeded, {} rejected, {} with an unknown result",
            counts.succeeded_count, counts.rejected_count, counts.unknown_outcome_count
        ));
        lines.extend(self.describe_redis_requests());
        lines.extend(self.scenario_name.is_none().then(|| self.describe_fault_pair_coverage()));
        let mut failures: Vec<_> = self.failed_seeds.iter().collect();
        failures.sort_by_key(|failure| failure.seed);
        lines.extend(failures.iter().map(|failure| self.format_failed_seed(failure)));
        let unfinished = describe_runs_ended_by_clock_fault(self.runs_ended_early_by_clock_fault);
        if failures.is_empty() {
            let suffix = unfinished.map(|runs| format!("; {runs}")).unwrap_or_default();
            lines.push(format!("no invariant was violated{suffix}"));
        } else {
            lines.extend(unfinished);
        }
        lines
    }

    /// Returns a table that shows, for each kind of fault, how many runs injected it and in how many it had
    /// an effect. If the runs followed a scenario, omits the kinds that were never injected.
    fn fault_coverage_table(&self) -> Vec<String> {
        let mut table = Table::new(["fault", "injected in", "had an effect in"]);
        for class in supported_fault_classes(self.simulation_level) {
            let runs = self.fault_coverage.fault_run_counts(class);
            if self.scenario_name.is_some() && runs.runs_with_fault_injected == 0 {
                continue;
            }
            table.add_row([
                class.name().to_owned(),
                format_count(runs.runs_with_fault_injected, "run"),
                format_count(runs.runs_where_fault_had_effect, "run"),
            ]);
        }
        table.render()
    }

    /// Describes the shortest run's duration, and the lowest and average number of faults per run. Returns
    /// `None` if no run has finished.
    fn describe_run_duration_and_faults(&self) -> Option<String> {
        let (us_min, faults_min) = self.shortest_run_us_and_fewest_faults?;
        Some(format!(
            "each run: at least {:.1} simulated seconds and {}; {:.1} faults on average",
            us_min as f64 / 1e6,
            format_count(faults_min, "fault"),
            self.started_fault_count as f64 / self.completed_seed_count as f64
        ))
    }

    fn describe_redis_requests(&self) -> Option<String> {
        let redis = &self.redis_request_counts;
        (redis.acknowledged_count + redis.unknown_outcome_count > 0).then(|| {
            format!(
                "Redis requests: {} acknowledged ({}% held to the single-server guarantees, {} next to one bad node), \
                 {} with an unknown result; writes were acknowledged during {} of {} fault kinds",
                redis.acknowledged_count,
                100 * redis.count_with_single_server_semantics / redis.acknowledged_count.max(1), redis.count_with_one_bad_neighbor,
                redis.unknown_outcome_count,
                redis.faults_during_writes.len(),
                supported_fault_classes(self.simulation_level).count()
            )
        })
    }

    fn describe_fault_pair_coverage(&self) -> String {
        let (seen, possible) = self.fault_coverage.covered_and_possible_fault_pairs(self.simulation_level);
        format!("pairs of fault kinds that had an effect in the same run: {seen} of {possible}")
    }
}
