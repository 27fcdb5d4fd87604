//! Computes which partitions move between two layouts.

use std::collections::{BTreeMap, BTreeSet};

use super::{Layout, RegionReplicas};
use crate::session::{Partition, ReplicaId};

/// A change to the replicas of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionMove {
    /// The partition that moves.
    pub partition: Partition,
    /// The nodes that become replicas, and must fetch the partition.
    pub gaining: BTreeSet<ReplicaId>,
    /// The nodes that stop being replicas.
    pub leaving: BTreeSet<ReplicaId>,
}

/// Returns, for each region, the lowest number of replicas that any partition has there. Considers only the
/// partitions that store sessions, and omits regions without replicas.
#[must_use]
pub fn lowest_replica_count_by_region(layout: &Layout) -> BTreeMap<String, usize> {
    let mut fewest = BTreeMap::new();
    for (region, replicas) in layout.replicas_per_session_partition().flatten() {
        let lowest = fewest.entry(region.clone()).or_insert(replicas.len());
        *lowest = replicas.len().min(*lowest);
    }
    fewest
}

impl Layout {
    /// Returns the replica changes from this layout to `next`, with one element per affected partition.
    #[must_use]
    pub fn moves_to(&self, next: &Self) -> Vec<PartitionMove> {
        let replicas =
            |regions: &RegionReplicas| regions.values().flatten().copied().collect::<BTreeSet<_>>();
        let pairs = self.partitions.iter().zip(&next.partitions);
        let moves = (0..=u16::MAX).map(Partition).zip(pairs).map(|(partition, (current, next))| {
            let current = replicas(current);
            let next = replicas(next);
            let gaining = &next - &current;
            let leaving = &current - &next;
            PartitionMove { partition, gaining, leaving }
        });
        moves.filter(|moved| !moved.gaining.is_empty() || !moved.leaving.is_empty()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::LayoutNode;

    fn layout(nodes: &[(u16, &str)]) -> Layout {
        let node = |(id, region): &(u16, &str)| LayoutNode {
            zone: String::new(),
            replica: ReplicaId(*id),
            region: (*region).to_owned(),
            weight: 1,
        };
        Layout::compute(1, 8, 2, &nodes.iter().map(node).collect::<Vec<_>>())
    }

    #[test]
    fn lists_only_partitions_whose_replicas_change() {
        let three = layout(&[(1, "eu"), (2, "eu"), (3, "eu")]);
        let two = layout(&[(1, "eu"), (2, "eu")]);
        assert_eq!(three.moves_to(&three), []);
        let is_on_node_3 = |partition: &RegionReplicas| partition["eu"].contains(&ReplicaId(3));
        let moves = three.moves_to(&two);
        assert_eq!(moves.len(), three.partitions.iter().filter(|partition| is_on_node_3(partition)).count());
        assert!(moves.iter().all(|moved| moved.leaving == BTreeSet::from([ReplicaId(3)])));
        // All nodes already store the global partition, so no node gains it.
        let last = moves.last().unwrap();
        assert_eq!((last.partition, last.gaining.len()), (Partition(8), 0));
        assert!(moves[..moves.len() - 1].iter().all(|moved| moved.gaining.len() == 1));
    }

    #[test]
    fn removed_region_has_no_replicas() {
        let both = layout(&[(1, "eu"), (2, "us"), (3, "us")]);
        assert_eq!(
            lowest_replica_count_by_region(&both),
            BTreeMap::from([("eu".to_owned(), 1), ("us".to_owned(), 2)])
        );
        assert_eq!(
            lowest_replica_count_by_region(&layout(&[(1, "eu")])),
            BTreeMap::from([("eu".to_owned(), 1)])
        );
        assert_eq!(both.moves_to(&layout(&[(1, "eu")])).len(), 9);
    }
}
