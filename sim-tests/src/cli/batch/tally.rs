//! Accumulates statistics and failures over many runs.

use std::time::Duration;

use sojourn_sim::coverage::Coverage;
use sojourn_sim::plan::{Level, Plan};
use sojourn_sim::record::{RedisCounts, RequestCounts, RunOutcome};
use sojourn_sim::{RunError, RunFailure};

use crate::cli::plan_source::replay_command_for_seed;

/// A seed whose run failed.
#[derive(Clone, Debug)]
pub(crate) struct FailedSeed {
    /// The seed that reproduces the failure.
    pub(crate) seed: u64,
    /// The invariant violation or panic that failed the run.
    pub(crate) cause: RunFailure,
}

/// The combined statistics and failures of a batch of runs.
pub(crate) struct BatchStats {
    pub(crate) level: Level,
    pub(crate) scenario: Option<String>,
    pub(crate) seed_count: u64,
    pub(crate) simulated_us: u64,
    /// The shortest simulated duration of any run, in microseconds, and the lowest number of faults that any
    /// run started. `None` until a run has finished.
    pub(crate) duration_and_faults_min: Option<(u64, u64)>,
    pub(crate) faults_started: u64,
    pub(crate) request_counts: RequestCounts,
    pub(crate) redis_counts: RedisCounts,
    pub(crate) coverage: Coverage,
    /// The number of runs that violated no invariant, but stopped before the final comparison of replicas.
    /// That happens when a clock fault creates writes with future timestamps, which other nodes hold back.
    pub(crate) runs_ended_early: u64,
    pub(crate) failures: Vec<FailedSeed>,
}

impl BatchStats {
    /// Creates empty statistics for a batch of runs with the given simulation level and optional scenario
    /// name.
    pub(crate) fn new(level: Level, scenario: Option<String>) -> Self {
        Self {
            level,
            scenario,
            seed_count: 0,
            simulated_us: 0,
            duration_and_faults_min: None,
            faults_started: 0,
            request_counts: RequestCounts::default(),
            redis_counts: RedisCounts::default(),
            coverage: Coverage::default(),
            runs_ended_early: 0,
            failures: Vec::new(),
        }
    }

    /// Adds a run's result to the statistics. If the run failed, returns the line that reports the failure.
    pub(crate) fn record_run(
        &mut self,
        seed: u64,
        result: &Result<(Plan, RunOutcome), RunError>,
    ) -> Option<String> {
        self.seed_count += 1;
        if let Ok((_, outcome)) = result {
            self.simulated_us += outcome.simulated_us;
            self.faults_started += outcome.faults_started;
            let (us_min, faults_min) = self.duration_and_faults_min.unwrap_or((u64::MAX, u64::MAX));
            self.duration_and_faults_min =
                Some((us_min.min(outcome.simulated_us), faults_min.min(outcome.faults_started)));
            self.request_counts.succeeded += outcome.counts.succeeded;
            self.request_counts.rejected += outcome.counts.rejected;
            self.request_counts.unknown += outcome.counts.unknown;
            self.redis_counts.add(&outcome.redis);
            self.coverage.add(outcome);
            self.runs_ended_early += u64::from(outcome.has_deferred_writes && outcome.violation.is_none());
        }
        let cause = match result {
            Ok((plan, outcome)) => RunFailure::from_outcome(plan, outcome)?,
            Err(error) => error.into(),
        };
        let failure = FailedSeed { seed, cause };
        let line = self.failure_line(&failure);
        self.failures.push(failure);
        Some(line)
    }

    /// Formats a failing seed as one line that includes its replay command.
    pub(crate) fn failure_line(&self, failure: &FailedSeed) -> String {
        let RunFailure { invariant, detail } = &failure.cause;
        let replay = replay_command_for_seed(failure.seed, self.level, self.scenario.as_deref());
        format!("seed {}: {invariant}: {detail}; replay: {replay}", failure.seed)
    }

    /// Returns the number of seeds completed per minute of real time.
    pub(crate) fn seeds_per_minute(&self, elapsed: Duration) -> f64 {
        self.seed_count as f64 * 60.0 / elapsed.as_secs_f64().max(1e-9)
    }

    /// Returns the number of simulated seconds per second of real time.
    pub(crate) fn speedup(&self, elapsed: Duration) -> f64 {
        self.simulated_us as f64 / 1e6 / elapsed.as_secs_f64().max(1e-9)
    }

    /// Returns the short status text for the progress display.
    pub(crate) fn status_line(&self, elapsed: Duration) -> String {
        format!(
            "{:.0} seeds/min, {:.0}x real time, {} faults injected, {} seeds failed",
            self.seeds_per_minute(elapsed),
            self.speedup(elapsed),
            self.coverage.total_injected(),
            self.failures.len()
        )
    }
}
