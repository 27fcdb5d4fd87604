//! Chaos drills: a cluster, workload and faults that a TOML file describes.

use crate::SimulationAborted;
use crate::compat::convert::{Released, narrow_exactly, narrow_whole};
use crate::compat::plan::{Plan, SimulationDetailLevel};
use crate::compat::record::RunOutcome;
use crate::internal::drill as current;
pub use crate::internal::drill::{DrillError, RequestStats};

/// A parsed drill file.
#[derive(Debug)]
pub struct ChaosDrill(pub(super) current::ChaosDrill);

impl ChaosDrill {
    /// Parses a drill file. Fails if it is invalid, or has a fault that [`Plan`] lacks.
    pub fn parse(text: &str) -> Result<Self, DrillError> {
        let drill = current::ChaosDrill::parse(text)?;
        narrow_exactly::<Plan>(&drill.plan_for_seed(0))
            .map_err(|detail| DrillError { detail: detail.to_owned(), line_number: None })?;
        Ok(Self(drill))
    }

    /// Returns the drill's name.
    pub fn name(&self) -> &str {
        self.0.name()
    }

    /// Returns the level at which the drill runs.
    pub fn simulation_detail_level(&self) -> SimulationDetailLevel {
        self.0.simulation_detail_level()
    }

    /// Returns the plan of one seed.
    pub fn plan_for_seed(&self, seed: u64) -> Plan {
        narrow_whole(&self.0.plan_for_seed(seed))
    }
}

/// The combined results of a drill's runs.
#[derive(Debug, Default)]
pub struct DrillResults(pub(super) current::DrillResults);

impl DrillResults {
    /// Adds a finished run.
    pub fn record_run(&mut self, plan: &Plan, outcome: &RunOutcome) {
        self.0.record_run(&plan.widen(), &outcome.widen());
    }

    /// Adds a run that was aborted.
    pub fn record_unfinished_run(&mut self, seed: u64, error: &SimulationAborted) {
        self.0.record_unfinished_run(seed, error);
    }

    /// Returns the first seed that failed.
    pub fn first_failed_seed(&self) -> Option<u64> {
        self.0.first_failed_seed()
    }

    /// Summarizes the runs as text.
    pub fn summary_lines(&self, plan: &Plan) -> Vec<String> {
        self.0.summary_lines(&plan.widen())
    }
}
