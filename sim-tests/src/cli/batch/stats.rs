//! Accumulates statistics and failures over many runs.

use std::time::Duration;

use sojourn_sim::internal::coverage::{AdmissionCoverage, FaultCoverage};
use sojourn_sim::internal::plan::{PLAN_VERSION, Plan, SimulationDetailLevel, has_admission_workload};
use sojourn_sim::internal::record::{RedisRequestCounts, RequestCounts, RunOutcome};
use sojourn_sim::internal::{RunFailure, SimulationAborted};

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
    pub(crate) simulation_level: SimulationDetailLevel,
    pub(crate) scenario_name: Option<String>,
    pub(crate) completed_seed_count: u64,
    pub(crate) total_simulated_us: u64,
    /// The shortest simulated duration of any run, in microseconds, and the lowest number of faults that any
    /// run started. `None` until a run has finished.
    pub(crate) shortest_run_us_and_fewest_faults: Option<(u64, u64)>,
    pub(crate) started_fault_count: u64,
    pub(crate) request_counts: RequestCounts,
    pub(crate) redis_request_counts: RedisRequestCounts,
    pub(crate) fault_coverage: FaultCoverage,
    /// `None` unless a run had the admission workload.
    pub(crate) admission_coverage: Option<AdmissionCoverage>,
    /// The number of runs that stopped early without violating an invariant. A run stops early if a clock
    /// fault gave writes future timestamps: other nodes delay those writes, so the replicas cannot be
    /// compared at the end.
    pub(crate) runs_ended_early_by_clock_fault: u64,
    pub(crate) failed_seeds: Vec<FailedSeed>,
}

impl BatchStats {
    /// Creates empty statistics for a batch of simulation runs. `simulation_level` says whether they simulate
    /// whole nodes or only the core logic.
    pub(crate) fn new(simulation_level: SimulationDetailLevel, scenario_name: Option<String>) -> Self {
        Self {
            simulation_level,
            scenario_name,
            completed_seed_count: 0,
            total_simulated_us: 0,
            shortest_run_us_and_fewest_faults: None,
            started_fault_count: 0,
            request_counts: RequestCounts::default(),
            redis_request_counts: RedisRequestCounts::default(),
            fault_coverage: FaultCoverage::default(),
            admission_coverage: None,
            runs_ended_early_by_clock_fault: 0,
            failed_seeds: Vec::new(),
        }
    }

    /// Adds a run's result to the statistics. If the run failed, returns the line that reports the failure.
    pub(crate) fn record_run(
        &mut self,
        seed: u64,
        result: &Result<(Plan, RunOutcome), SimulationAborted>,
    ) -> Option<String> {
        self.completed_seed_count += 1;
        if let Ok((plan, outcome)) = result {
            self.total_simulated_us += outcome.simulated_duration_us;
            self.started_fault_count += outcome.started_fault_count;
            let (us_min, faults_min) = self.shortest_run_us_and_fewest_faults.unwrap_or((u64::MAX, u64::MAX));
            self.shortest_run_us_and_fewest_faults = Some((
                us_min.min(outcome.simulated_duration_us),
                faults_min.min(outcome.started_fault_count),
            ));
            self.request_counts.succeeded_count += outcome.request_counts.succeeded_count;
            self.request_counts.rejected_count += outcome.request_counts.rejected_count;
            self.request_counts.unknown_outcome_count += outcome.request_counts.unknown_outcome_count;
            self.redis_request_counts.add(&outcome.redis_request_counts);
            self.fault_coverage.record_run(outcome);
            if has_admission_workload(plan) {
                self.admission_coverage.get_or_insert_default().record_run(outcome);
            }
            self.runs_ended_early_by_clock_fault +=
                u64::from(outcome.ended_early_on_future_timestamps && outcome.violation.is_none());
        }
        let cause = match result {
            Ok((plan, outcome)) => RunFailure::from_outcome(plan, outcome)?,
            Err(error) => error.into(),
        };
        let failure = FailedSeed { seed, cause };
        let line = self.format_failed_seed(&failure);
        self.failed_seeds.push(failure);
        Some(line)
    }

    /// Formats a failing seed as one line that includes its replay command.
    pub(crate) fn format_failed_seed(&self, failure: &FailedSeed) -> String {
        let RunFailure { invariant_id, description } = &failure.cause;
        let replay = replay_command_for_seed(
            failure.seed,
            self.simulation_level,
            self.scenario_name.as_deref(),
            PLAN_VERSION,
        );
        format!("seed {}: {invariant_id}: {description}; replay: {replay}", failure.seed)
    }

    /// Returns the number of seeds completed per minute of real time.
    pub(crate) fn seeds_per_minute(&self, elapsed: Duration) -> f64 {
        self.completed_seed_count as f64 * 60.0 / elapsed.as_secs_f64().max(1e-9)
    }

    /// Returns the number of simulated seconds per second of real time.
    pub(crate) fn speedup_over_real_time(&self, elapsed: Duration) -> f64 {
        self.total_simulated_us as f64 / 1e6 / elapsed.as_secs_f64().max(1e-9)
    }

    /// Returns the short status text for the progress display.
    pub(crate) fn progress_status_line(&self, elapsed: Duration) -> String {
        format!(
            "{:.0} seeds/min, {:.0}x real time, {} faults injected, {} seeds failed",
            self.seeds_per_minute(elapsed),
            self.speedup_over_real_time(elapsed),
            self.fault_coverage.injected_fault_count(),
            self.failed_seeds.len()
        )
    }
}
