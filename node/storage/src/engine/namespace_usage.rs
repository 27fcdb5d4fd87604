//! Estimates the number and size of this node's sessions in each namespace.
//!
//! The last sweep of each partition provides the baseline, and local writes adjust it. Writes from other
//! nodes and the growth of sessions are counted only by the next sweep. This module is pure: it uses no
//! clock, randomness or I/O.

use std::collections::BTreeMap;

use sojourn_model::session::Partition;

/// The number and total size of a namespace's sessions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NamespaceUsage {
    /// The number of sessions.
    pub sessions: u64,
    /// The total size of the sessions' encoded records, in bytes.
    pub bytes: u64,
}

impl NamespaceUsage {
    pub(super) fn of_record(record: &[u8]) -> Self {
        Self { sessions: 1, bytes: record.len() as u64 }
    }
}

pub(super) type UsageByNamespace = BTreeMap<Box<str>, NamespaceUsage>;

/// The estimated number and total size of each namespace's sessions, per partition and for the whole node.
#[derive(Debug, Default)]
pub(super) struct NamespaceUsageTracker {
    usage_by_partition: BTreeMap<Partition, UsageByNamespace>,
    total_usage: UsageByNamespace,
}

impl NamespaceUsageTracker {
    /// Replaces a partition's usage estimates with the counts from a sweep of that partition.
    pub(super) fn set_partition_usage(&mut self, partition: Partition, counts: UsageByNamespace) {
        for (namespace, previous) in self.usage_by_partition.remove(&partition).unwrap_or_default() {
            subtract_usage(&mut self.total_usage, &namespace, previous);
        }
        for (namespace, swept) in &counts {
            add_usage(&mut self.total_usage, namespace, *swept);
        }
        if !counts.is_empty() {
            self.usage_by_partition.insert(partition, counts);
        }
    }

    /// Adds a session that this node has created to the usage of `namespace`. `bytes` is the size of the
    /// session's record.
    pub(super) fn add_session(&mut self, partition: Partition, namespace: &str, bytes: u64) {
        let session_usage = NamespaceUsage { sessions: 1, bytes };
        add_usage(self.usage_by_partition.entry(partition).or_default(), namespace, session_usage);
        add_usage(&mut self.total_usage, namespace, session_usage);
    }

    /// Subtracts a session that this node has revoked or deleted from the usage of `namespace`. Does nothing
    /// if the partition has no sessions counted for that namespace.
    pub(super) fn subtract_session(&mut self, partition: Partition, namespace: &str) {
        let Some(counts) = self.usage_by_partition.get_mut(&partition) else { return };
        let Some(usage) = counts.get(namespace).filter(|usage| usage.sessions > 0) else { return };
        // The record is already gone, so assume that it had the average size.
        let session_usage = NamespaceUsage { sessions: 1, bytes: usage.bytes / usage.sessions };
        subtract_usage(counts, namespace, session_usage);
        subtract_usage(&mut self.total_usage, namespace, session_usage);
    }

    pub(super) fn namespaces(&self) -> Vec<String> {
        self.total_usage.keys().map(ToString::to_string).collect()
    }

    /// Returns the estimated usage of `namespace` across all partitions.
    pub(super) fn usage(&self, namespace: &str) -> NamespaceUsage {
        self.total_usage.get(namespace).copied().unwrap_or_default()
    }
}

/// Adds `added` to the entry for `namespace`, creating the entry if necessary.
pub(super) fn add_usage(counts: &mut UsageByNamespace, namespace: &str, added: NamespaceUsage) {
    // Try `get_mut` first, because `entry` would allocate a key on every call.
    let usage = match counts.get_mut(namespace) {
        Some(usage) => usage,
        None => counts.entry(namespace.into()).or_default(),
    };
    (usage.sessions, usage.bytes) = (usage.sessions + added.sessions, usage.bytes + added.bytes);
}

pub(super) fn subtract_usage(counts: &mut UsageByNamespace, namespace: &str, removed: NamespaceUsage) {
    let Some(usage) = counts.get_mut(namespace) else { return };
    usage.sessions = usage.sessions.saturating_sub(removed.sessions);
    usage.bytes = usage.bytes.saturating_sub(removed.bytes);
    if usage.sessions == 0 {
        counts.remove(namespace);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn usage(sessions: u64, bytes: u64) -> NamespaceUsage {
        NamespaceUsage { sessions, bytes }
    }

    #[test]
    fn sweep_corrects_estimates_from_writes() {
        let mut population = NamespaceUsageTracker::default();
        let one = Partition(1);
        let two = Partition(2);
        population.set_partition_usage(
            one,
            UsageByNamespace::from([("shop".into(), usage(7, 700)), ("blog".into(), usage(1, 9))]),
        );
        population.add_session(two, "shop", 50);
        population.subtract_session(one, "blog");
        population.subtract_session(two, "blog");
        assert_eq!((population.usage("shop"), population.usage("blog")), (usage(8, 750), usage(0, 0)));
        population.subtract_session(one, "shop");
        assert_eq!(population.usage("shop"), usage(7, 650));
        population.set_partition_usage(one, UsageByNamespace::from([("shop".into(), usage(2, 10))]));
        assert_eq!(population.usage("shop"), usage(3, 60));
        population.set_partition_usage(one, UsageByNamespace::new());
        population.set_partition_usage(two, UsageByNamespace::new());
        assert!(population.total_usage.is_empty() && population.usage_by_partition.is_empty());
    }

    proptest! {
        #[test]
        fn total_equals_sum_of_partitions(steps in prop::collection::vec((0..3_u16, 0..3_u8, 0..4_u64), 0..60)) {
            let mut population = NamespaceUsageTracker::default();
            for (partition, step, count) in steps {
                let partition = Partition(partition);
                match step {
                    0 => population.add_session(partition, "shop", 10 * count),
                    1 => population.subtract_session(partition, "shop"),
                    _ if count > 0 => {
                        population.set_partition_usage(partition, UsageByNamespace::from([("shop".into(), usage(count, 7 * count))]));
                    }
                    _ => population.set_partition_usage(partition, UsageByNamespace::new()),
                }
                let held = || population.usage_by_partition.values().filter_map(|counts| counts.get("shop"));
                let sum = usage(held().map(|it| it.sessions).sum(), held().map(|it| it.bytes).sum());
                prop_assert_eq!(population.usage("shop"), sum);
            }
        }
    }
}
