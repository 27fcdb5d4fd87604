//! Accumulates statistics and failures over many runs.

use std::time::Duration;

use sojourn_sim::coverage::Coverage;
use sojourn_sim::plan::{Level, Plan};
use sojourn_sim::record::{Counts, Outcome, RedisCounts};
use sojourn_sim::{Failing, RunError};

use crate::cli::source::replay_command;

/// A seed whose run failed.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    /// The seed that reproduces the failure.
    pub(crate) seed: u64,
    /// The invariant violation or panic that failed the run.
    pub(crate) failing: Failing,
}

/// The combined statistics and failures of a batch of runs.
pub(crate) struct Tally {
    pub(crate) level: Level,
    pub(crate) scenario: Option<String>,
    pub(crate) seeds: u64,
    pub(crate) simulated_us: u64,
    /// The minimum simulated duration (in microseconds) and the minimum number of started faults, over all
    /// runs. `None` until a run has finished.
    pub(crate) least: Option<(u64, u64)>,
    pub(crate) faults_begun: u64,
    pub(crate) counts: Counts,
    pub(crate) redis: RedisCounts,
    pub(crate) coverage: Coverage,
    /// The number of runs that violated no invariant, but ended before the comparison phase because of
    /// deferred writes.
    pub(crate) held_back: u64,
    pub(crate) failures: Vec<Failure>,
}

impl Tally {
    /// Creates empty statistics for a batch of runs at `level`.
    pub(crate) fn new(level: Level, scenario: Option<String>) -> Self {
        Self {
            level,
            scenario,
            seeds: 0,
            simulated_us: 0,
            least: None,
            faults_begun: 0,
            counts: Counts::default(),
            redis: RedisCounts::default(),
            coverage: Coverage::default(),
            held_back: 0,
            failures: Vec::new(),
        }
    }

    /// Adds a run's result to the statistics. If the run failed, returns the line that reports the failure.
    pub(crate) fn add(&mut self, seed: u64, result: &Result<(Plan, Outcome), RunError>) -> Option<String> {
        self.seeds += 1;
        if let Ok((_, outcome)) = result {
            self.simulated_us += outcome.simulated_us;
            self.faults_begun += outcome.faults_begun;
            let (us_min, faults_min) = self.least.unwrap_or((u64::MAX, u64::MAX));
            self.least = Some((us_min.min(outcome.simulated_us), faults_min.min(outcome.faults_begun)));
            self.counts.succeeded += outcome.counts.succeeded;
            self.counts.refused += outcome.counts.refused;
            self.counts.unknown += outcome.counts.unknown;
            self.redis.add(&outcome.redis);
            self.coverage.add(outcome);
            self.held_back += u64::from(outcome.is_held_back && outcome.violation.is_none());
        }
        let failing = match result {
            Ok((plan, outcome)) => Failing::shown_by(plan, outcome)?,
            Err(error) => error.into(),
        };
        let failure = Failure { seed, failing };
        let line = self.line(&failure);
        self.failures.push(failure);
        Some(line)
    }

    /// Formats a failing seed as one line that includes its replay command.
    pub(crate) fn line(&self, failure: &Failure) -> String {
        let Failing { invariant, detail } = &failure.failing;
        let replay = replay_command(failure.seed, self.level, self.scenario.as_deref());
        format!("seed {}: {invariant}: {detail}; replay: {replay}", failure.seed)
    }

    /// Returns the number of seeds completed per minute of real time.
    pub(crate) fn seeds_per_minute(&self, real: Duration) -> f64 {
        self.seeds as f64 * 60.0 / real.as_secs_f64().max(1e-9)
    }

    /// Returns the number of simulated seconds per second of real time.
    pub(crate) fn speed(&self, real: Duration) -> f64 {
        self.simulated_us as f64 / 1e6 / real.as_secs_f64().max(1e-9)
    }

    /// Returns the short status text for the progress display.
    pub(crate) fn status(&self, real: Duration) -> String {
        format!(
            "{:.0} seeds/min, {:.0}x real time, {} faults injected, {} seeds failed",
            self.seeds_per_minute(real),
            self.speed(real),
            self.coverage.fired(),
            self.failures.len()
        )
    }
}
