//! Decides which nodes must sync so that a layout change loses no acknowledged write.
//!
//! A write that was acknowledged before the change is stored on a majority `W` of a region's old replicas.
//! Every majority of the new replicas must include a node that has the write. A node that syncs from a
//! majority of the old replicas gets the write, because that majority intersects `W`.
//!
//! It is usually enough for the added replicas to sync. However, if the old replicas outside `W` could form a
//! majority of the new replicas, the replicas that stay must sync too.

use std::collections::{BTreeMap, BTreeSet};

use crate::session::ReplicaId;

/// The replicas of one partition by region. Each list is in order of preference.
pub type RegionReplicas = BTreeMap<String, Vec<ReplicaId>>;

/// Returns the quorum size for `replicas` replicas: the smallest size at which any two subsets intersect.
#[must_use]
pub fn majority(replicas: usize) -> usize {
    replicas / 2 + 1
}

/// Returns the nodes that must copy a partition's data before the partition can switch from the `current` to
/// the `next` replicas.
pub(super) fn nodes_that_must_copy_partition(
    current: &RegionReplicas,
    next: &RegionReplicas,
) -> BTreeSet<ReplicaId> {
    let mut nodes = BTreeSet::new();
    if current.values().all(Vec::is_empty) {
        return nodes;
    }
    for (region, replicas) in next {
        let old = current.get(region).map_or(&[][..], Vec::as_slice);
        // If an old and a new majority can be disjoint within the old replicas, a new quorum could miss an
        // acknowledged write. The replicas that stay must then sync too.
        let all_must_sync = majority(old.len()) + majority(replicas.len()) <= old.len();
        nodes.extend(replicas.iter().filter(|replica| all_must_sync || !old.contains(replica)));
    }
    nodes
}

/// Returns all nodes that store a partition before (`current`) or after (`next`) rebalancing. In each region,
/// the current replicas come first.
pub(super) fn replica_union(current: &RegionReplicas, next: &RegionReplicas) -> RegionReplicas {
    let mut union = current.clone();
    for (region, replicas) in next {
        let old = union.entry(region.clone()).or_default();
        let new: Vec<ReplicaId> = replicas.iter().copied().filter(|replica| !old.contains(replica)).collect();
        old.extend(new);
    }
    union
}

/// Returns the replicas from which a node in `region` may copy a partition during rebalancing, grouped by
/// region.
///
/// If `region` already has replicas, only they are returned. Other regions may lack writes that were
/// acknowledged by a local quorum.
///
/// Otherwise, every region with replicas is returned. The node then needs only the writes that were
/// acknowledged by a quorum in *each* region. Any one region has those, so an unreachable region does not
/// block the copy.
pub(super) fn replica_groups_to_copy_from(current: &RegionReplicas, region: &str) -> Vec<Vec<ReplicaId>> {
    match current.get(region).filter(|local| !local.is_empty()) {
        Some(local) => vec![local.clone()],
        None => current.values().filter(|group| !group.is_empty()).cloned().collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn region_replicas(regions: &[(&str, &[u16])]) -> RegionReplicas {
        let ids = |ids: &[u16]| ids.iter().copied().map(ReplicaId).collect();
        regions.iter().map(|(region, replicas)| ((*region).to_owned(), ids(replicas))).collect()
    }

    fn replica_ids(ids: &[u16]) -> BTreeSet<ReplicaId> {
        ids.iter().copied().map(ReplicaId).collect()
    }

    #[test]
    fn added_replicas_must_sync() {
        let old = region_replicas(&[("eu", &[1, 2, 3]), ("us", &[4])]);
        assert_eq!(
            nodes_that_must_copy_partition(&old, &region_replicas(&[("eu", &[1, 2, 5]), ("us", &[4])])),
            replica_ids(&[5])
        );
        assert_eq!(
            nodes_that_must_copy_partition(&old, &region_replicas(&[("eu", &[1, 2, 3]), ("ap", &[6, 7])])),
            replica_ids(&[6, 7])
        );
        assert_eq!(
            nodes_that_must_copy_partition(&region_replicas(&[]), &old),
            replica_ids(&[]),
            "no node must need to sync"
        );
    }

    #[test]
    fn remaining_replicas_must_sync_if_too_few_remain() {
        let old = region_replicas(&[("eu", &[1, 2, 3])]);
        assert_eq!(
            nodes_that_must_copy_partition(&old, &region_replicas(&[("eu", &[1, 2])])),
            replica_ids(&[])
        );
        assert_eq!(
            nodes_that_must_copy_partition(&old, &region_replicas(&[("eu", &[3])])),
            replica_ids(&[3]),
            "node 3 must sync, as it may lack writes from 1 and 2"
        );
    }

    #[test]
    fn every_new_majority_includes_a_node_with_each_acknowledged_write() {
        let subsets = |elements: &[u16]| -> Vec<BTreeSet<u16>> {
            let pick = |bits: u32| elements.iter().enumerate().filter(move |(i, _)| bits >> i & 1 == 1);
            (0..1u32 << elements.len()).map(|bits| pick(bits).map(|(_, id)| *id).collect()).collect()
        };
        for old_size in 1..=5u16 {
            let old: Vec<u16> = (1..=old_size).collect();
            for next in subsets(&[1, 2, 3, 4, 5, 6, 7, 8]).iter().filter(|next| (1..=5).contains(&next.len()))
            {
                let next: Vec<u16> = next.iter().copied().collect();
                let synced = nodes_that_must_copy_partition(
                    &region_replicas(&[("eu", &old)]),
                    &region_replicas(&[("eu", &next)]),
                );
                let acknowledged = subsets(&old).into_iter().filter(|w| w.len() == majority(old.len()));
                for acknowledged in acknowledged {
                    let has = |id: &u16| acknowledged.contains(id) || synced.contains(&ReplicaId(*id));
                    let lacking = next.iter().filter(|id| !has(id)).count();
                    assert!(lacking < majority(next.len()), "{old:?} to {next:?}, {acknowledged:?}");
                }
            }
        }
    }

    #[test]
    fn syncs_from_the_local_region_unless_the_region_is_new() {
        let old = region_replicas(&[("eu", &[1, 2]), ("us", &[4])]);
        assert_eq!(replica_groups_to_copy_from(&old, "us"), [[ReplicaId(4)]]);
        assert_eq!(
            replica_groups_to_copy_from(&old, "ap"),
            [vec![ReplicaId(1), ReplicaId(2)], vec![ReplicaId(4)]]
        );
    }
}
