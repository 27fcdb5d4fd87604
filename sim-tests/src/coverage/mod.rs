//! Tracks fault coverage over many runs: which kinds of fault were injected, which of them had an effect, and
//! which pairs of them had an effect in the same run.

mod admission;

use std::collections::{BTreeMap, BTreeSet};

pub use self::admission::AdmissionCoverage;
use crate::internal::plan::{FaultClass, SimulationDetailLevel};
pub use crate::internal::plan::{is_fault_supported, supported_fault_classes};
use crate::internal::record::RunOutcome;

/// How many runs exercised one kind of fault.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FaultCoverageCounts {
    /// The number of runs in which the fault was injected.
    pub runs_with_fault_injected: u64,
    /// The number of runs in which the fault had an observable effect on the cluster.
    pub runs_where_fault_had_effect: u64,
    /// The number of runs in which a Redis write was acknowledged while the fault was active.
    pub runs_with_redis_write_during_fault: u64,
}

/// Which kinds of fault, and which pairs of them, a set of runs has exercised.
#[derive(Clone, Debug, Default)]
pub struct FaultCoverage {
    run_counts_by_fault_class: BTreeMap<FaultClass, FaultCoverageCounts>,
    fault_pairs_exercised_together: BTreeSet<(FaultClass, FaultClass)>,
}

impl FaultCoverage {
    /// Records which kinds of fault one run injected, and which of them had an effect.
    pub fn record_run(&mut self, outcome: &RunOutcome) {
        for (class, observed) in &outcome.had_effect_by_fault_class {
            let counts = self.run_counts_by_fault_class.entry(*class).or_default();
            counts.runs_with_fault_injected += 1;
            counts.runs_where_fault_had_effect += u64::from(*observed);
            counts.runs_with_redis_write_during_fault +=
                u64::from(outcome.redis_request_counts.faults_during_writes.contains(class));
        }
        let observed = || {
            outcome
                .had_effect_by_fault_class
                .iter()
                .filter(|(_, observed)| **observed)
                .map(|(class, _)| *class)
        };
        // The faults are sorted by class, so each unordered pair always has the same key.
        for (index, first) in observed().enumerate() {
            self.fault_pairs_exercised_together
                .extend(observed().skip(index + 1).map(|second| (first, second)));
        }
    }

    /// Returns how many runs injected the given kind of fault, and in how many it had an effect.
    #[must_use]
    pub fn fault_run_counts(&self, class: FaultClass) -> FaultCoverageCounts {
        self.run_counts_by_fault_class.get(&class).copied().unwrap_or_default()
    }

    /// Returns the number of faults injected over all runs. Each kind of fault counts at most once per run.
    #[must_use]
    pub fn injected_fault_count(&self) -> u64 {
        self.run_counts_by_fault_class.values().map(|counts| counts.runs_with_fault_injected).sum()
    }

    /// Returns the number of fault kind pairs that were tested together, and the number of possible pairs. A
    /// pair counts as tested if both kinds had an effect in the same run. `level` (core logic only, or whole
    /// nodes) determines which fault kinds are possible.
    #[must_use]
    pub fn covered_and_possible_fault_pairs(&self, level: SimulationDetailLevel) -> (usize, usize) {
        let classes = supported_fault_classes(level).count();
        (self.fault_pairs_exercised_together.len(), classes * classes.saturating_sub(1) / 2)
    }

    /// Returns the kinds of fault that have not had an effect in any run. Only includes faults that the
    /// simulator can inject in the mode `level` (core logic only, or whole nodes).
    pub fn uncovered_fault_classes(&self, level: SimulationDetailLevel) -> impl Iterator<Item = FaultClass> {
        supported_fault_classes(level)
            .filter(|class| self.fault_run_counts(*class).runs_where_fault_had_effect == 0)
    }

    /// Returns the kinds of fault during which no Redis write was acknowledged in any run. Returns nothing
    /// for `SimulationDetailArg::Core`, which does not simulate Redis clients.
    pub fn faults_without_acked_redis_writes(
        &self,
        level: SimulationDetailLevel,
    ) -> impl Iterator<Item = FaultClass> {
        supported_fault_classes(level).filter(move |class| {
            level == SimulationDetailLevel::FullStack
                && self.fault_run_counts(*class).runs_with_redis_write_during_fault == 0
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::internal::record::RequestCounts;

    fn outcome_with_faults(faults: &[(FaultClass, bool)]) -> RunOutcome {
        RunOutcome {
            violation: None,
            ended_early_on_future_timestamps: false,
            trace_hash: 0,
            event_count: 0,
            simulated_duration_us: 0,
            request_counts: RequestCounts::default(),
            redis_request_counts: Default::default(),
            started_fault_count: faults.len() as u64,
            had_effect_by_fault_class: faults.iter().copied().collect(),
            timeline: Vec::new(),
        }
    }

    #[test]
    fn class_without_effect_is_uncovered() {
        let mut coverage = FaultCoverage::default();
        coverage.record_run(&outcome_with_faults(&[(FaultClass::Loss, true), (FaultClass::Pause, false)]));
        coverage.record_run(&outcome_with_faults(&[(FaultClass::Loss, true)]));
        assert_eq!(
            coverage.fault_run_counts(FaultClass::Loss),
            FaultCoverageCounts {
                runs_with_fault_injected: 2,
                runs_where_fault_had_effect: 2,
                runs_with_redis_write_during_fault: 0
            }
        );
        assert_eq!(
            coverage.fault_run_counts(FaultClass::Pause),
            FaultCoverageCounts {
                runs_with_fault_injected: 1,
                runs_where_fault_had_effect: 0,
                runs_with_redis_write_during_fault: 0
            }
        );
        let missing: Vec<_> = coverage.uncovered_fault_classes(SimulationDetailLevel::Core).collect();
        assert!(missing.contains(&FaultClass::Pause));
        assert!(!missing.contains(&FaultClass::Loss));
    }

    #[test]
    fn reports_classes_without_redis_writes_only_at_full_level() {
        let mut run = outcome_with_faults(&[(FaultClass::Loss, true), (FaultClass::Pause, true)]);
        run.redis_request_counts.faults_during_writes.insert(FaultClass::Loss);
        let mut coverage = FaultCoverage::default();
        coverage.record_run(&run);
        let missing: Vec<_> =
            coverage.faults_without_acked_redis_writes(SimulationDetailLevel::FullStack).collect();
        assert!(missing.contains(&FaultClass::Pause) && !missing.contains(&FaultClass::Loss));
        assert_eq!(coverage.faults_without_acked_redis_writes(SimulationDetailLevel::Core).count(), 0);
    }

    #[test]
    fn counts_pair_only_if_both_had_effect_in_same_run() {
        let mut coverage = FaultCoverage::default();
        coverage.record_run(&outcome_with_faults(&[(FaultClass::Loss, true)]));
        coverage.record_run(&outcome_with_faults(&[(FaultClass::Pause, true), (FaultClass::Reorder, false)]));
        assert_eq!(coverage.covered_and_possible_fault_pairs(SimulationDetailLevel::Core).0, 0);
        coverage.record_run(&outcome_with_faults(&[(FaultClass::Pause, true), (FaultClass::Loss, true)]));
        assert_eq!(coverage.covered_and_possible_fault_pairs(SimulationDetailLevel::Core).0, 1);
    }
}
