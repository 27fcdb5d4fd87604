//! Computes how many replicas a request needs. During rebalancing, a request needs a joint quorum: one among
//! the current replicas and one among the next.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;

use sojourn_membership::Membership;
use sojourn_model::placement::{RegionReplicas, majority};
use sojourn_model::session::{Partition, ReplicaId};

use super::Consistency;

/// Returns how many replicas `level` requires in each region, for a request that is handled in `region`.
#[must_use]
pub fn needed(level: Consistency, region: &str, replicas: &RegionReplicas) -> BTreeMap<String, usize> {
    let of = |name: &String, replicas: &Vec<ReplicaId>| {
        let majority = if sojourn_model::injected_bug!(MajorityIsHalf) {
            replicas.len() / 2
        } else {
            majority(replicas.len())
        };
        match level {
            Consistency::LocalOne => usize::from(name == region),
            Consistency::LocalQuorum => {
                if name == region {
                    majority
                } else {
                    0
                }
            }
            Consistency::EachQuorum if sojourn_model::injected_bug!(EachQuorumIsLocal) && name != region => 0,
            Consistency::EachQuorum => majority,
            Consistency::All => replicas.len(),
        }
    };
    let regions = replicas.iter().filter(|(_, replicas)| !replicas.is_empty());
    regions.map(|(name, replicas)| (name.clone(), of(name, replicas))).collect()
}

/// The quorums that one request must reach under a given layout.
#[derive(Clone, Debug)]
pub(super) struct Quorums {
    /// The newest layout version that this node knows. Replicas that know a newer layout do not count,
    /// because they may have sent their sync points to the new replicas before this request.
    layout_version: u64,
    /// The current replica set and, during rebalancing, the next one, each with its required count per
    /// region. A request must satisfy all of them.
    sets: Vec<(RegionReplicas, BTreeMap<String, usize>)>,
    /// All replicas that can count toward a quorum.
    replicas: RegionReplicas,
}

/// A request's progress toward its quorums.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Tally {
    /// The number of replicas that count toward the quorums, by region.
    pub(super) reached: BTreeMap<String, usize>,
    /// The number of replicas that are still needed, by region. Regions with enough replicas are omitted.
    pub(super) missing: BTreeMap<String, usize>,
}

impl Quorums {
    /// Computes the quorums for a request at `level` on node `me`. Returns `None` if the partition does not
    /// exist.
    pub(super) fn new(
        level: Consistency,
        me: ReplicaId,
        membership: &Membership,
        partition: Partition,
    ) -> Option<Self> {
        let layout = &membership.layout;
        let region = membership.nodes.get(&me).map_or("", |node| node.region.as_str());
        // `LocalOne` needs only a replica that serves now, so it ignores the next layout.
        let one = level == Consistency::LocalOne;
        let sets = layout.quorum_sets(partition).take(if one { 1 } else { 2 });
        let sets = sets.map(|set| (set.clone(), needed(level, region, set))).collect();
        let replicas = layout.write_replicas(partition)?.clone();
        Some(Self { layout_version: layout.newest_version(), sets, replicas })
    }

    /// Returns the replicas in the regions from which at least one replica is required.
    pub(super) fn candidates(&self) -> impl Iterator<Item = ReplicaId> {
        let needs = |region: &String| {
            self.sets.iter().any(|(_, needed)| needed.get(region).is_some_and(|count| *count > 0))
        };
        self.replicas.iter().filter(move |(region, _)| needs(region)).flat_map(|(_, ids)| ids).copied()
    }

    /// Counts the replicas for which `has_responded` returns true. Excludes a replica if `layout_version_of`
    /// reports a newer layout than the one that these quorums are based on.
    pub(super) fn tally(&self, has: impl Fn(ReplicaId) -> bool, known: impl Fn(ReplicaId) -> u64) -> Tally {
        let counts = |replica: &&ReplicaId| has(**replica) && known(**replica) <= self.layout_version;
        let mut tally = Tally::default();
        for (region, replicas) in &self.replicas {
            tally.reached.insert(region.clone(), replicas.iter().filter(counts).count());
        }
        for (set, needed) in &self.sets {
            for (region, needed) in needed {
                let is_there = |(name, _): &(&String, &Vec<ReplicaId>)| {
                    sojourn_model::injected_bug!(AcksCountAnyRegion) || *name == region
                };
                let there = set.iter().filter(is_there).flat_map(|(_, ids)| ids);
                let reached = there.filter(counts).count();
                if *needed > reached {
                    let missing = tally.missing.entry(region.clone()).or_default();
                    // One replica can count in both sets, so report the larger shortfall instead of the sum.
                    *missing = (*missing).max(needed - reached);
                }
            }
        }
        tally
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::sync::Arc;

    use sojourn_membership::{Node, NodeState};
    use sojourn_model::placement::Layout;

    use super::*;

    const OLD: u64 = 4;
    const NEXT: u64 = 5;

    fn layout(version: u64, replicas: &[u16]) -> Layout {
        let replicas = replicas.iter().copied().map(ReplicaId).collect();
        let partitions = vec![RegionReplicas::from([("eu".to_owned(), replicas)])];
        Layout { version, partition_count: 1, replicas_per_region: 3, partitions, next: None }
    }

    /// Returns a membership with `layout` in which replica 1 is the only node.
    pub(crate) fn membership_of(layout: Layout) -> Membership {
        let me = Node {
            replica: ReplicaId(1),
            name: "n1".into(),
            region: "eu".into(),
            address: String::new(),
            weight: 1,
            state: NodeState::Active,
            zone: String::new(),
            store_id: String::new(),
        };
        Membership {
            cluster_id: "c".into(),
            epoch: 1,
            nodes: BTreeMap::from([(me.replica, me)]),
            layout: Arc::new(layout),
            voters: Vec::new(),
            leader: None,
            term: 1,
            keys: BTreeMap::new(),
        }
    }

    fn missing(level: Consistency, layout: Layout, has: &[u16], known: u64) -> usize {
        let quorums = Quorums::new(level, ReplicaId(1), &membership_of(layout), Partition(0)).unwrap();
        let tally = quorums.tally(|replica| has.contains(&replica.0), |_| known);
        tally.missing.get("eu").copied().unwrap_or_default()
    }

    #[test]
    fn during_a_change_a_quorum_is_one_of_the_old_and_one_of_the_new() {
        let change = || layout(OLD, &[1, 2, 3]).toward(layout(NEXT, &[3, 4, 5]));
        let lacks = |has: &[u16]| missing(Consistency::LocalQuorum, change(), has, OLD);
        assert_eq!(lacks(&[1, 2]), 2, "none of the new");
        assert_eq!(lacks(&[4, 5]), 2, "none of the old");
        assert_eq!(lacks(&[1, 3]), 1);
        assert_eq!(lacks(&[1, 3, 4]), 0);
        assert_eq!(missing(Consistency::All, change(), &[1, 2, 3, 4], OLD), 1);
        assert_eq!(missing(Consistency::LocalOne, change(), &[1], OLD), 0);
    }

    #[test]
    fn who_knows_a_newer_layout_does_not_count() {
        let lacks = |known| missing(Consistency::LocalQuorum, layout(OLD, &[1, 2, 3]), &[1, 2], known);
        assert_eq!((lacks(OLD), lacks(NEXT)), (0, 2));
    }
}
