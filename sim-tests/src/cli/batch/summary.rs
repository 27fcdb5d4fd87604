//! Formats the summary that `sojourn-sim run` prints after the last seed.

use std::time::Duration;

use sojourn_sim::coverage::supported_fault_classes;
use sojourn_sim::prose::{ended_early_note, pluralize};

use super::BatchStats;
use crate::cli::output::Table;

impl BatchStats {
    /// Returns the summary of all runs as lines of text: which faults were exercised, the simulation speed,
    /// the request counts, and the failing seeds.
    pub(crate) fn summary_lines(&self, elapsed: Duration) -> Vec<String> {
        let mut lines = self.fault_table();
        lines.push(String::new());
        lines.push(format!(
            "{} in {:.1} s: {:.0} per minute, {:.1} times real time",
            pluralize(self.seed_count, "seed"),
            elapsed.as_secs_f64(),
            self.seeds_per_minute(elapsed),
            self.speedup(elapsed),
        ));
        lines.extend(self.run_size_line());
        let counts = self.request_counts;
        lines.push(format!(
            "requests: {} succeeded, {} rejected, {} with an unknown result",
            counts.succeeded, counts.rejected, counts.unknown
        ));
        lines.extend(self.redis_line());
        lines.extend(self.scenario.is_none().then(|| self.fault_pairs_line()));
        let mut failures: Vec<_> = self.failures.iter().collect();
        failures.sort_by_key(|failure| failure.seed);
        lines.extend(failures.iter().map(|failure| self.failure_line(failure)));
        let unfinished = ended_early_note(self.runs_ended_early);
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
    fn fault_table(&self) -> Vec<String> {
        let mut table = Table::new(["fault", "injected in", "had an effect in"]);
        for class in supported_fault_classes(self.level) {
            let runs = self.coverage.counts_for(class);
            if self.scenario.is_some() && runs.injected == 0 {
                continue;
            }
            table.add_row([
                class.name().to_owned(),
                pluralize(runs.injected, "run"),
                pluralize(runs.had_effect, "run"),
            ]);
        }
        table.render()
    }

    /// Describes the shortest run's duration, and the lowest and average number of faults per run. Returns
    /// `None` if no run has finished.
    fn run_size_line(&self) -> Option<String> {
        let (us_min, faults_min) = self.duration_and_faults_min?;
        Some(format!(
            "each run: at least {:.1} simulated seconds and {}; {:.1} faults on average",
            us_min as f64 / 1e6,
            pluralize(faults_min, "fault"),
            self.faults_started as f64 / self.seed_count as f64
        ))
    }

    fn redis_line(&self) -> Option<String> {
        let redis = &self.redis_counts;
        (redis.acknowledged + redis.unknown > 0).then(|| {
            format!(
                "Redis requests: {} acknowledged ({} while single-server guarantees applied), \
                 {} with an unknown result; writes were acknowledged during {} of {} fault kinds",
                redis.acknowledged,
                redis.non_exempt,
                redis.unknown,
                redis.faults_during_writes.len(),
                supported_fault_classes(self.level).count()
            )
        })
    }

    fn fault_pairs_line(&self) -> String {
        let (seen, possible) = self.coverage.pair_counts(self.level);
        format!("pairs of fault kinds that had an effect in the same run: {seen} of {possible}")
    }
}
