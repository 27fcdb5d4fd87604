//! The layout, which lists the replicas of each partition in each region.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::transition::{self, RegionReplicas};
use crate::session::{Partition, ReplicaId};

/// The properties of a node that determine which partitions it stores.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LayoutNode {
    /// The node's replica ID.
    pub replica: ReplicaId,
    /// The node's region.
    pub region: String,
    /// The node's share of the partitions, relative to the other nodes in its region. At least 1.
    pub weight: u32,
    /// The node's availability zone, or empty if it has none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub zone: String,
}

/// The assignment of partitions to nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    /// The version of this layout. It increases whenever the serving replicas change.
    pub version: u64,
    /// The number of session partitions, which is a power of two.
    pub partition_count: u32,
    /// The maximum number of replicas that a partition has in each region.
    pub replicas_per_region: u32,
    /// The replicas that serve reads and coordinate writes, indexed by partition. The last element is for the
    /// global partition, which every node stores.
    pub partitions: Vec<RegionReplicas>,
    /// The layout that takes over once its new replicas have synced. `None` unless rebalancing is in
    /// progress.
    pub next: Option<NextLayout>,
}

/// The assignment of partitions to nodes that will take effect when the current rebalancing finishes. Reads
/// do not use it until then.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NextLayout {
    /// The version number that this layout will have once rebalancing finishes and it replaces the current
    /// layout.
    pub version: u64,
    /// The replicas that will serve each partition once rebalancing completes, indexed by partition.
    pub partitions: Vec<RegionReplicas>,
    /// The nodes that have not yet reported that they finished copying their new partitions. This layout
    /// cannot take effect until the set is empty.
    pub unsynced: BTreeSet<ReplicaId>,
    /// The union of the current and next replicas, indexed by partition.
    replicas_for_writes: Vec<RegionReplicas>,
}

impl Layout {
    /// Returns the current replicas of each partition that stores sessions. The extra partition for policies
    /// and users is omitted.
    pub fn replicas_per_session_partition(&self) -> impl Iterator<Item = &RegionReplicas> {
        let count = usize::try_from(self.partition_count).unwrap_or(usize::MAX);
        self.partitions.iter().take(count)
    }

    /// Returns the replicas that serve a partition's reads, or `None` if there is no such partition.
    #[must_use]
    pub fn replicas_for_reads(&self, partition: Partition) -> Option<&RegionReplicas> {
        self.partitions.get(usize::from(partition.0))
    }

    /// Returns the replicas that must receive a partition's writes. During rebalancing, these include the
    /// replicas of the next layout.
    #[must_use]
    pub fn replicas_for_writes(&self, partition: Partition) -> Option<&RegionReplicas> {
        let partitions = self.next.as_ref().map_or(&self.partitions, |next| &next.replicas_for_writes);
        partitions.get(usize::from(partition.0))
    }

    /// Returns the replica sets that must each reach a quorum: the current replicas, and during rebalancing
    /// also the next ones.
    ///
    /// This is a joint quorum, as in Raft's joint consensus.
    pub fn quorum_sets(&self, partition: Partition) -> impl Iterator<Item = &RegionReplicas> {
        let next = self.next.as_ref().and_then(|next| next.partitions.get(usize::from(partition.0)));
        self.replicas_for_reads(partition).into_iter().chain(next)
    }

    /// Returns the version of the next layout during rebalancing, and the current version otherwise.
    #[must_use]
    pub fn newest_version(&self) -> u64 {
        self.next.as_ref().map_or(self.version, |next| next.version)
    }

    /// Starts rebalancing to `next`, the new assignment of partitions to nodes. It replaces the current
    /// assignment once the affected nodes have copied their data.
    #[must_use]
    pub fn with_next_layout(mut self, next: Self) -> Self {
        let pairs = || self.partitions.iter().zip(&next.partitions);
        let unsynced = pairs()
            .flat_map(|(current, next)| transition::nodes_that_must_copy_partition(current, next))
            .collect();
        let replicas_for_writes =
            pairs().map(|(current, next)| transition::replica_union(current, next)).collect();
        self.next = Some(NextLayout {
            version: next.version,
            partitions: next.partitions,
            unsynced,
            replicas_for_writes,
        });
        self
    }

    /// Removes the nodes for which `fenced` returns `true` from the current replicas of every partition, so
    /// that they no longer serve requests.
    pub fn remove_nodes_from_replica_lists(&mut self, fenced: impl Fn(ReplicaId) -> bool) {
        for replicas in self.partitions.iter_mut().flat_map(BTreeMap::values_mut) {
            replicas.retain(|replica| !fenced(*replica));
        }
        for regions in &mut self.partitions {
            regions.retain(|_, replicas| !replicas.is_empty());
        }
    }

    /// Returns the partitions whose data `node` must copy before the next layout can take over.
    ///
    /// Each partition maps to the replica groups that the node may copy from. Copying from a majority of any
    /// one group is enough. The result is empty if the node has nothing left to copy.
    #[must_use]
    pub fn partitions_node_must_copy(
        &self,
        node: ReplicaId,
        region: &str,
    ) -> BTreeMap<Partition, Vec<Vec<ReplicaId>>> {
        let next = self.next.iter().filter(|next| next.unsynced.contains(&node));
        let partitions = next.flat_map(|next| self.partitions.iter().zip(&next.partitions));
        let numbered = (0..=u16::MAX).map(Partition).zip(partitions);
        let pending = numbered.filter(|(_, (current, next))| {
            transition::nodes_that_must_copy_partition(current, next).contains(&node)
        });
        pending
            .map(|(partition, (current, _))| {
                (partition, transition::replica_groups_to_copy_from(current, region))
            })
            .collect()
    }
}
