//! Estimates the number and size of this node's sessions in each namespace.
//!
//! The last sweep of each partition provides the baseline, and local writes adjust it. Writes from other
//! nodes and the growth of sessions are counted only by the next sweep. This module is pure: it uses no
//! clock, randomness or I/O.

use std::collections::BTreeMap;

use sojourn_model::session::Partition;

/// The number and total size of a namespace's sessions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// The number of sessions.
    pub sessions: u64,
    /// The total size of the sessions' encoded records, in bytes.
    pub bytes: u64,
}

pub(super) type Counts = BTreeMap<Box<str>, Tally>;

/// The usage estimates of all namespaces, per partition and in total.
#[derive(Debug, Default)]
pub(super) struct Population {
    partitions: BTreeMap<Partition, Counts>,
    total: Counts,
}

impl Population {
    /// Replaces a partition's estimates with the exact counts from a completed sweep.
    pub(super) fn counted(&mut self, partition: Partition, counts: Counts) {
        for (namespace, before) in self.partitions.remove(&partition).unwrap_or_default() {
            take(&mut self.total, &namespace, before);
        }
        for (namespace, now) in &counts {
            add(&mut self.total, namespace, *now);
        }
        if !counts.is_empty() {
            self.partitions.insert(partition, counts);
        }
    }

    /// Counts a session that this node has created, whose record has a size of `bytes`.
    pub(super) fn begun(&mut self, partition: Partition, namespace: &str, bytes: u64) {
        let one = Tally { sessions: 1, bytes };
        add(self.partitions.entry(partition).or_default(), namespace, one);
        add(&mut self.total, namespace, one);
    }

    /// Subtracts a session that this node has ended. Does nothing if the partition has no sessions counted
    /// for `namespace`.
    pub(super) fn ended(&mut self, partition: Partition, namespace: &str) {
        let Some(counts) = self.partitions.get_mut(&partition) else { return };
        let Some(held) = counts.get(namespace).filter(|held| held.sessions > 0) else { return };
        // The record is already gone, so assume that it had the average size.
        let one = Tally { sessions: 1, bytes: held.bytes / held.sessions };
        take(counts, namespace, one);
        take(&mut self.total, namespace, one);
    }

    pub(super) fn namespaces(&self) -> Vec<String> {
        self.total.keys().map(ToString::to_string).collect()
    }

    /// Returns the estimated usage of `namespace` across all partitions.
    pub(super) fn of(&self, namespace: &str) -> Tally {
        self.total.get(namespace).copied().unwrap_or_default()
    }
}

/// Adds `added` to the entry for `namespace`, creating the entry if necessary.
pub(super) fn add(counts: &mut Counts, namespace: &str, more: Tally) {
    // Try `get_mut` first, because `entry` would allocate a key on every call.
    let held = match counts.get_mut(namespace) {
        Some(held) => held,
        None => counts.entry(namespace.into()).or_default(),
    };
    (held.sessions, held.bytes) = (held.sessions + more.sessions, held.bytes + more.bytes);
}

fn take(counts: &mut Counts, namespace: &str, fewer: Tally) {
    let Some(held) = counts.get_mut(namespace) else { return };
    held.sessions = held.sessions.saturating_sub(fewer.sessions);
    held.bytes = held.bytes.saturating_sub(fewer.bytes);
    if held.sessions == 0 {
        counts.remove(namespace);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn tally(sessions: u64, bytes: u64) -> Tally {
        Tally { sessions, bytes }
    }

    #[test]
    fn a_sweep_puts_right_what_writes_have_estimated() {
        let mut population = Population::default();
        let (one, two) = (Partition(1), Partition(2));
        population.counted(one, Counts::from([("shop".into(), tally(7, 700)), ("blog".into(), tally(1, 9))]));
        population.begun(two, "shop", 50);
        population.ended(one, "blog");
        population.ended(two, "blog");
        assert_eq!((population.of("shop"), population.of("blog")), (tally(8, 750), tally(0, 0)));
        population.ended(one, "shop");
        assert_eq!(population.of("shop"), tally(7, 650));
        population.counted(one, Counts::from([("shop".into(), tally(2, 10))]));
        assert_eq!(population.of("shop"), tally(3, 60));
        population.counted(one, Counts::new());
        population.counted(two, Counts::new());
        assert!(population.total.is_empty() && population.partitions.is_empty());
    }

    proptest! {
        #[test]
        fn the_total_is_the_sum_of_the_partitions(steps in prop::collection::vec((0..3_u16, 0..3_u8, 0..4_u64), 0..60)) {
            let mut population = Population::default();
            for (partition, step, count) in steps {
                let partition = Partition(partition);
                match step {
                    0 => population.begun(partition, "shop", 10 * count),
                    1 => population.ended(partition, "shop"),
                    _ if count > 0 => {
                        population.counted(partition, Counts::from([("shop".into(), tally(count, 7 * count))]));
                    }
                    _ => population.counted(partition, Counts::new()),
                }
                let held = || population.partitions.values().filter_map(|counts| counts.get("shop"));
                let sum = tally(held().map(|it| it.sessions).sum(), held().map(|it| it.bytes).sum());
                prop_assert_eq!(population.of("shop"), sum);
            }
        }
    }
}
