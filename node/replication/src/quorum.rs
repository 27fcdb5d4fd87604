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
pub fn required_replica_counts(
    level: Consistency,
    region: &str,
    replicas: &RegionReplicas,
) -> BTreeMap<String, usize> {
    let required_in = |name: &String, replicas: &Vec<ReplicaId>| {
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
    regions.map(|(name, replicas)| (name.clone(), required_in(name, replicas))).collect()
}

/// The number of replicas in each region that must respond to one request, for a given assignment of
/// partitions to nodes.
#[derive(Clone, Debug)]
pub(super) struct QuorumRequirements {
    /// The version of the newest layout (assignment of partitions to nodes) that this node knows. Replicas
    /// that know a newer layout do not count toward the quorum. They may already have handed their data to
    /// new replicas, which would then miss this request.
    layout_version: u64,
    /// The replica sets that must each reach a quorum, with the required count per region. These are the
    /// current replicas and, during rebalancing, the future ones.
    replica_sets_with_required_counts: Vec<(RegionReplicas, BTreeMap<String, usize>)>,
    /// All replicas that can count toward a quorum.
    eligible_replicas: RegionReplicas,
}

/// The number of replicas that have responded to a request, and the number that are still needed for its
/// quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct QuorumTally {
    /// The number of replicas that have responded and count toward the quorum, by region.
    pub(super) responded_count_by_region: BTreeMap<String, usize>,
    /// The number of additional replicas that must respond in each region to reach the quorum. Regions that
    /// have reached it are omitted.
    pub(super) replicas_still_needed_by_region: BTreeMap<String, usize>,
}

impl QuorumRequirements {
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
        let is_local_one = level == Consistency::LocalOne;
        let replica_sets_with_required_counts =
            layout.quorum_sets(partition).take(if is_local_one { 1 } else { 2 });
        let replica_sets_with_required_counts = replica_sets_with_required_counts
            .map(|set| (set.clone(), required_replica_counts(level, region, set)))
            .collect();
        let eligible_replicas = layout.replicas_for_writes(partition)?.clone();
        Some(Self {
            layout_version: layout.newest_version(),
            replica_sets_with_required_counts,
            eligible_replicas,
        })
    }

    /// Returns the replicas to query, which are all replicas in the regions that must contribute to the
    /// quorum.
    pub(super) fn replicas_to_query(&self) -> impl Iterator<Item = ReplicaId> {
        let is_required = |region: &String| {
            self.replica_sets_with_required_counts
                .iter()
                .any(|(_, needed)| needed.get(region).is_some_and(|count| *count > 0))
        };
        self.eligible_replicas
            .iter()
            .filter(move |(region, _)| is_required(region))
            .flat_map(|(_, ids)| ids)
            .copied()
    }

    /// Counts the replicas that have responded, and how many more the quorum needs. A replica does not count
    /// if it knows a newer layout (assignment of partitions to nodes) than this node, according to
    /// `layout_version_of`.
    pub(super) fn count_responses(
        &self,
        has_responded: impl Fn(ReplicaId) -> bool,
        layout_version_of: impl Fn(ReplicaId) -> u64,
    ) -> QuorumTally {
        let counts = |replica: &&ReplicaId| {
            has_responded(**replica) && layout_version_of(**replica) <= self.layout_version
        };
        let mut tally = QuorumTally::default();
        for (region, replicas) in &self.eligible_replicas {
            tally.responded_count_by_region.insert(region.clone(), replicas.iter().filter(counts).count());
        }
        for (set, needed) in &self.replica_sets_with_required_counts {
            for (region, needed) in needed {
                let is_in_region = |(name, _): &(&String, &Vec<ReplicaId>)| {
                    sojourn_model::injected_bug!(AcksCountAnyRegion) || *name == region
                };
                let region_replicas = set.iter().filter(is_in_region).flat_map(|(_, ids)| ids);
                let reached = region_replicas.filter(counts).count();
                if *needed > reached {
                    let missing = tally.replicas_still_needed_by_region.entry(region.clone()).or_default();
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

    const CURRENT_VERSION: u64 = 4;
    const NEXT_VERSION: u64 = 5;

    fn layout(version: u64, replicas: &[u16]) -> Layout {
        let replicas = replicas.iter().copied().map(ReplicaId).collect();
        let partitions = vec![RegionReplicas::from([("eu".to_owned(), replicas)])];
        Layout { version, partition_count: 1, replicas_per_region: 3, partitions, next: None }
    }

    /// Returns a membership with `layout` in which replica 1 is the only node.
    pub(crate) fn membership_with_layout(layout: Layout) -> Membership {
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

    fn count_missing(level: Consistency, layout: Layout, responded: &[u16], layout_version: u64) -> usize {
        let quorums =
            QuorumRequirements::new(level, ReplicaId(1), &membership_with_layout(layout), Partition(0))
                .unwrap();
        let tally = quorums.count_responses(|replica| responded.contains(&replica.0), |_| layout_version);
        tally.replicas_still_needed_by_region.get("eu").copied().unwrap_or_default()
    }

    #[test]
    fn rebalancing_requires_quorum_of_old_and_new_replicas() {
        let change =
            || layout(CURRENT_VERSION, &[1, 2, 3]).with_next_layout(layout(NEXT_VERSION, &[3, 4, 5]));
        let lacks = |has: &[u16]| count_missing(Consistency::LocalQuorum, change(), has, CURRENT_VERSION);
        assert_eq!(lacks(&[1, 2]), 2, "a quorum of the new replicas must also be required");
        assert_eq!(lacks(&[4, 5]), 2, "a quorum of the old replicas must also be required");
        assert_eq!(lacks(&[1, 3]), 1);
        assert_eq!(lacks(&[1, 3, 4]), 0);
        assert_eq!(count_missing(Consistency::All, change(), &[1, 2, 3, 4], CURRENT_VERSION), 1);
        assert_eq!(count_missing(Consistency::LocalOne, change(), &[1], CURRENT_VERSION), 0);
    }

    #[test]
    fn replica_with_newer_layout_does_not_count() {
        let lacks = |known| {
            count_missing(Consistency::LocalQuorum, layout(CURRENT_VERSION, &[1, 2, 3]), &[1, 2], known)
        };
        assert_eq!((lacks(CURRENT_VERSION), lacks(NEXT_VERSION)), (0, 2));
    }
}
