//! Tracks which fault classes were injected, which had an effect, and which had an effect in the same run.

use std::collections::{BTreeMap, BTreeSet};

use crate::plan::{FaultClass, Level};
pub use crate::plan::{expressible, is_expressible};
use crate::record::Outcome;

/// The numbers of runs that exercised one fault class.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// The number of runs in which the fault was injected.
    pub fired: u64,
    /// The number of runs in which the fault had an effect.
    pub observed: u64,
    /// The number of runs in which a Redis write was acknowledged while the fault was active.
    pub redis_writes: u64,
}

/// The fault coverage of a set of runs.
#[derive(Clone, Debug, Default)]
pub struct Coverage {
    classes: BTreeMap<FaultClass, Seen>,
    pairs: BTreeSet<(FaultClass, FaultClass)>,
}

impl Coverage {
    /// Adds the faults of one run to the coverage.
    pub fn add(&mut self, outcome: &Outcome) {
        for (class, observed) in &outcome.faults {
            let seen = self.classes.entry(*class).or_default();
            seen.fired += 1;
            seen.observed += u64::from(*observed);
            seen.redis_writes += u64::from(outcome.redis.acknowledged_under.contains(class));
        }
        let observed = || outcome.faults.iter().filter(|(_, observed)| **observed).map(|(class, _)| *class);
        // The faults are sorted by class, so each unordered pair always has the same key.
        for (index, one) in observed().enumerate() {
            self.pairs.extend(observed().skip(index + 1).map(|other| (one, other)));
        }
    }

    /// Returns the run counts for a fault class.
    #[must_use]
    pub fn of(&self, class: FaultClass) -> Seen {
        self.classes.get(&class).copied().unwrap_or_default()
    }

    /// Returns the number of injections, counting each fault class at most once per run.
    #[must_use]
    pub fn fired(&self) -> u64 {
        self.classes.values().map(|seen| seen.fired).sum()
    }

    /// Returns the number of fault class pairs that had an effect in the same run, and the number of possible
    /// pairs at `level`.
    #[must_use]
    pub fn pairs(&self, level: Level) -> (usize, usize) {
        let classes = expressible(level).count();
        (self.pairs.len(), classes * classes.saturating_sub(1) / 2)
    }

    /// Returns the fault classes that `level` supports, but that have not had an effect in any run.
    pub fn missing(&self, level: Level) -> impl Iterator<Item = FaultClass> {
        expressible(level).filter(|class| self.of(*class).observed == 0)
    }

    /// Returns the fault classes during which no Redis write was acknowledged. Returns nothing for the core
    /// level, which has no Redis clients.
    pub fn missing_redis(&self, level: Level) -> impl Iterator<Item = FaultClass> {
        expressible(level).filter(move |class| level == Level::Full && self.of(*class).redis_writes == 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Counts;

    fn outcome(faults: &[(FaultClass, bool)]) -> Outcome {
        Outcome {
            violation: None,
            is_held_back: false,
            trace_hash: 0,
            happenings: 0,
            simulated_us: 0,
            counts: Counts::default(),
            redis: Default::default(),
            faults_begun: faults.len() as u64,
            faults: faults.iter().copied().collect(),
            timeline: Vec::new(),
        }
    }

    #[test]
    fn a_class_that_changed_nothing_is_missing() {
        let mut coverage = Coverage::default();
        coverage.add(&outcome(&[(FaultClass::Loss, true), (FaultClass::Pause, false)]));
        coverage.add(&outcome(&[(FaultClass::Loss, true)]));
        assert_eq!(coverage.of(FaultClass::Loss), Seen { fired: 2, observed: 2, redis_writes: 0 });
        assert_eq!(coverage.of(FaultClass::Pause), Seen { fired: 1, observed: 0, redis_writes: 0 });
        let missing: Vec<_> = coverage.missing(Level::Core).collect();
        assert!(missing.contains(&FaultClass::Pause));
        assert!(!missing.contains(&FaultClass::Loss));
    }

    #[test]
    fn a_class_without_an_acknowledged_redis_write_is_missing_at_the_full_level() {
        let mut run = outcome(&[(FaultClass::Loss, true), (FaultClass::Pause, true)]);
        run.redis.acknowledged_under.insert(FaultClass::Loss);
        let mut coverage = Coverage::default();
        coverage.add(&run);
        let missing: Vec<_> = coverage.missing_redis(Level::Full).collect();
        assert!(missing.contains(&FaultClass::Pause) && !missing.contains(&FaultClass::Loss));
        assert_eq!(coverage.missing_redis(Level::Core).count(), 0);
    }

    #[test]
    fn a_pair_must_be_observed_in_one_run() {
        let mut coverage = Coverage::default();
        coverage.add(&outcome(&[(FaultClass::Loss, true)]));
        coverage.add(&outcome(&[(FaultClass::Pause, true), (FaultClass::Reorder, false)]));
        assert_eq!(coverage.pairs(Level::Core).0, 0);
        coverage.add(&outcome(&[(FaultClass::Pause, true), (FaultClass::Loss, true)]));
        assert_eq!(coverage.pairs(Level::Core).0, 1);
    }
}
