//! Counts which faults a batch of runs has exercised.

use crate::compat::convert::Released;
use crate::compat::plan::{FaultClass, SimulationDetailLevel};
use crate::compat::record::RunOutcome;
use crate::internal::coverage as current;
pub use crate::internal::coverage::FaultCoverageCounts;

/// The fault coverage of a batch of runs.
#[derive(Clone, Debug, Default)]
pub struct FaultCoverage(pub(super) current::FaultCoverage);

impl FaultCoverage {
    /// Adds one run.
    pub fn record_run(&mut self, outcome: &RunOutcome) {
        self.0.record_run(&outcome.widen());
    }

    /// Returns the counts of one fault class.
    pub fn fault_run_counts(&self, class: FaultClass) -> FaultCoverageCounts {
        self.0.fault_run_counts(class.widen())
    }

    /// Returns the number of injected faults.
    pub fn injected_fault_count(&self) -> u64 {
        self.0.injected_fault_count()
    }

    /// Returns how many pairs of fault classes had an effect in one run, and how many pairs there are.
    pub fn covered_and_possible_fault_pairs(&self, level: SimulationDetailLevel) -> (usize, usize) {
        self.0.covered_and_possible_fault_pairs(level)
    }

    /// Returns the fault classes that never had an effect.
    pub fn uncovered_fault_classes(&self, level: SimulationDetailLevel) -> impl Iterator<Item = FaultClass> {
        self.0.uncovered_fault_classes(level).filter_map(|class| FaultClass::narrow(&class))
    }

    /// Returns the fault classes during which no Redis write was acknowledged.
    pub fn faults_without_acked_redis_writes(
        &self,
        level: SimulationDetailLevel,
    ) -> impl Iterator<Item = FaultClass> {
        self.0.faults_without_acked_redis_writes(level).filter_map(|class| FaultClass::narrow(&class))
    }
}

/// Returns whether a simulation level can inject faults of this class.
pub fn is_fault_supported(level: SimulationDetailLevel, class: FaultClass) -> bool {
    current::is_fault_supported(level, class.widen())
}

/// Returns the fault classes that a simulation level can inject.
pub fn supported_fault_classes(level: SimulationDetailLevel) -> impl Iterator<Item = FaultClass> {
    current::supported_fault_classes(level).filter_map(|class| FaultClass::narrow(&class))
}
