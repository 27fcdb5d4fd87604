//! Tracks fault coverage over many runs: which kinds of fault were injected, which of them had an effect, and
//! which pairs of them had an effect in the same run.

use std::collections::{BTreeMap, BTreeSet};

use crate::plan::{FaultClass, Level};
pub use crate::plan::{is_fault_supported, supported_fault_classes};
use crate::record::RunOutcome;

/// How many runs exercised one kind of fault.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FaultRunCounts {
    /// The number of runs in which the fault was injected.
    pub injected: u64,
    /// The number of runs in which the fault had an observable effect on the cluster.
    pub had_effect: u64,
    /// The number of runs in which a Redis write was acknowledged while the fault was active.
    pub with_redis_writes: u64,
}

/// Which kinds of fault, and which pairs of them, a set of runs has exercised.
#[derive(Clone, Debug, Default)]
pub struct Coverage {
    counts_by_class: BTreeMap<FaultClass, FaultRunCounts>,
    pairs_with_effect: BTreeSet<(FaultClass, FaultClass)>,
}

impl Coverage {
    /// Records which kinds of fault one run injected, and which of them had an effect.
    pub fn add(&mut self, outcome: &RunOutcome) {
        for (class, observed) in &outcome.faults {
            let counts = self.counts_by_class.entry(*class).or_default();
            counts.injected += 1;
            counts.had_effect += u64::from(*observed);
            counts.with_redis_writes += u64::from(outcome.redis.faults_during_writes.contains(class));
        }
        let observed = || outcome.faults.iter().filter(|(_, observed)| **observed).map(|(class, _)| *class);
        // The faults are sorted by class, so each unordered pair always has the same key.
        for (index, first) in observed().enumerate() {
            self.pairs_with_effect.extend(observed().skip(index + 1).map(|second| (first, second)));
        }
    }

    /// Returns how many runs injected the given kind of fault, and in how many it had an effect.
    #[must_use]
    pub fn counts_for(&self, class: FaultClass) -> FaultRunCounts {
        self.counts_by_class.get(&class).copied().unwrap_or_default()
    }

    /// Returns the number of faults injected over all runs. Each kind of fault counts at most once per run.
    #[must_use]
    pub fn total_injected(&self) -> u64 {
        self.counts_by_class.values().map(|counts| counts.injected).sum()
    }

    /// Returns `(covered, possible)` counts of pairs of fault kinds. A pair is covered if both kinds had an
    /// effect in the same run. The possible pairs are those that the simulation `level` supports.
    #[must_use]
    pub fn pair_counts(&self, level: Level) -> (usize, usize) {
        let classes = supported_fault_classes(level).count();
        (self.pairs_with_effect.len(), classes * classes.saturating_sub(1) / 2)
    }

    /// Returns the kinds of fault that the simulation `level` supports, but that have not had an effect in
    /// any run.
    pub fn uncovered_classes(&self, level: Level) -> impl Iterator<Item = FaultClass> {
        supported_fault_classes(level).filter(|class| self.counts_for(*class).had_effect == 0)
    }

    /// Returns the kinds of fault during which no Redis write was acknowledged in any run. Returns nothing
    /// for `Level::Core`, which does not simulate Redis clients.
    pub fn classes_without_redis_writes(&self, level: Level) -> impl Iterator<Item = FaultClass> {
        supported_fault_classes(level)
            .filter(move |class| level == Level::Full && self.counts_for(*class).with_redis_writes == 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::RequestCounts;

    fn outcome_with_faults(faults: &[(FaultClass, bool)]) -> RunOutcome {
        RunOutcome {
            violation: None,
            has_deferred_writes: false,
            trace_hash: 0,
            event_count: 0,
            simulated_us: 0,
            counts: RequestCounts::default(),
            redis: Default::default(),
            faults_started: faults.len() as u64,
            faults: faults.iter().copied().collect(),
            timeline: Vec::new(),
        }
    }

    #[test]
    fn class_without_effect_is_uncovered() {
        let mut coverage = Coverage::default();
        coverage.add(&outcome_with_faults(&[(FaultClass::Loss, true), (FaultClass::Pause, false)]));
        coverage.add(&outcome_with_faults(&[(FaultClass::Loss, true)]));
        assert_eq!(
            coverage.counts_for(FaultClass::Loss),
            FaultRunCounts { injected: 2, had_effect: 2, with_redis_writes: 0 }
        );
        assert_eq!(
            coverage.counts_for(FaultClass::Pause),
            FaultRunCounts { injected: 1, had_effect: 0, with_redis_writes: 0 }
        );
        let missing: Vec<_> = coverage.uncovered_classes(Level::Core).collect();
        assert!(missing.contains(&FaultClass::Pause));
        assert!(!missing.contains(&FaultClass::Loss));
    }

    #[test]
    fn reports_classes_without_redis_writes_only_at_full_level() {
        let mut run = outcome_with_faults(&[(FaultClass::Loss, true), (FaultClass::Pause, true)]);
        run.redis.faults_during_writes.insert(FaultClass::Loss);
        let mut coverage = Coverage::default();
        coverage.add(&run);
        let missing: Vec<_> = coverage.classes_without_redis_writes(Level::Full).collect();
        assert!(missing.contains(&FaultClass::Pause) && !missing.contains(&FaultClass::Loss));
        assert_eq!(coverage.classes_without_redis_writes(Level::Core).count(), 0);
    }

    #[test]
    fn counts_pair_only_if_both_had_effect_in_same_run() {
        let mut coverage = Coverage::default();
        coverage.add(&outcome_with_faults(&[(FaultClass::Loss, true)]));
        coverage.add(&outcome_with_faults(&[(FaultClass::Pause, true), (FaultClass::Reorder, false)]));
        assert_eq!(coverage.pair_counts(Level::Core).0, 0);
        coverage.add(&outcome_with_faults(&[(FaultClass::Pause, true), (FaultClass::Loss, true)]));
        assert_eq!(coverage.pair_counts(Level::Core).0, 1);
    }
}
