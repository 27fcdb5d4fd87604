//! Determines which nodes replicate each partition, and picks relays by rendezvous hashing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sojourn_membership::{Membership, NodeState};
use sojourn_model::placement::{Layout, RegionReplicas};
use sojourn_model::session::{Origin, Partition, ReplicaId, VersionVector};
use xxhash_rust::xxh3::xxh3_64;

use crate::in_sync::{Nodes, Roster};

/// One node's view of the cluster: the members, their regions, and the assignment of partitions to them.
#[derive(Clone, Debug)]
pub struct Topology {
    local_origin: Origin,
    local_region: String,
    /// The region of each node that has not been removed, including this node.
    node_regions: BTreeMap<ReplicaId, String>,
    removed_nodes: BTreeSet<ReplicaId>,
    layout: Arc<Layout>,
    region_placement_hash: u64,
}

/// Hashes the replica lists of all partitions in `region`. The hash depends on the order of each list,
/// because the first replica commits the partition's Redis writes.
fn hash_region_placement(layout: &Layout, region: &str) -> u64 {
    let mut bytes = Vec::new();
    for regions in &layout.partitions {
        let replicas = regions.get(region).into_iter().flatten().map(|replica| replica.0);
        // Zero separates the partitions, because no replica has the ID 0.
        bytes.extend(replicas.chain([0]).flat_map(u16::to_le_bytes));
    }
    xxh3_64(&bytes)
}

impl Topology {
    /// Builds this node's view of the cluster from `membership`: each node's region, and the assignment of
    /// partitions to nodes. `local_origin` identifies this node.
    #[must_use]
    pub fn new(local_origin: Origin, membership: &Membership) -> Self {
        let node_regions: BTreeMap<ReplicaId, String> = membership
            .nodes
            .values()
            .filter(|node| node.state != NodeState::Removed)
            .map(|node| (node.replica, node.region.clone()))
            .collect();
        let local_region = node_regions.get(&local_origin.replica).cloned().unwrap_or_default();
        let region_placement_hash = hash_region_placement(&membership.layout, &local_region);
        let removed_nodes =
            membership.nodes.keys().copied().filter(|replica| !node_regions.contains_key(replica)).collect();
        Self {
            local_origin,
            local_region,
            node_regions,
            removed_nodes,
            layout: membership.layout.clone(),
            region_placement_hash,
        }
    }

    /// Returns the identity under which this node accepts writes: its replica ID and its current incarnation
    /// (restart number).
    #[must_use]
    pub fn local_origin(&self) -> Origin {
        self.local_origin
    }

    /// Returns the name of this node's region.
    #[must_use]
    pub fn region(&self) -> &str {
        &self.local_region
    }

    /// Returns the region of `replica`, or `None` if that node is unknown or removed.
    #[must_use]
    pub fn region_of(&self, replica: ReplicaId) -> Option<&str> {
        self.node_regions.get(&replica).map(String::as_str)
    }

    /// Removes the writes of other regions from `vector`.
    pub(super) fn retain_regional_writes(&self, vector: &mut VersionVector) {
        vector.dots.retain(|origin, _| self.region_of(origin.replica) == Some(self.region()));
    }

    /// Returns the number of partitions in the cluster.
    #[must_use]
    pub fn partition_count(&self) -> u32 {
        self.layout.partition_count
    }

    /// Returns the version of the newest layout (assignment of partitions to nodes) that this node knows.
    /// During rebalancing, that is the target layout.
    #[must_use]
    pub fn newest_layout_version(&self) -> u64 {
        self.layout.newest_version()
    }

    /// Returns the nodes of this region, from which its in-sync set is chosen.
    pub(super) fn roster(&self) -> Roster {
        let neighbors = self.node_regions.keys().copied().filter(|id| self.is_peer_in_same_region(*id));
        let nodes: Nodes = neighbors.chain([self.local_origin.replica]).collect();
        let voters_in = |partitions: &[RegionReplicas]| {
            let mut voters: Nodes =
                partitions.iter().flat_map(|regions| self.regional_group(regions)).collect();
            // Two nodes cannot decide which of them continues, so a drained or joining node breaks the tie.
            if voters.len() == 2 {
                voters.extend(nodes.difference(&voters).next().copied());
            }
            voters
        };
        let serving = voters_in(&self.layout.partitions);
        let next_voters =
            self.layout.next.as_ref().map(|next| voters_in(&next.partitions)).unwrap_or_default();
        let excluded_max = serving.len().saturating_sub(1) / 2;
        let groups = self.layout.partitions.iter().map(|regions| self.regional_group(regions));
        Roster {
            idle: &nodes - &groups.clone().flatten().collect(),
            separable_groups: groups.filter(|group| (1..=2 * excluded_max).contains(&group.len())).collect(),
            awaits_first_partitions: serving.is_empty() && !next_voters.is_empty(),
            voters: if serving.is_empty() { nodes.clone() } else { serving },
            next_voters,
            nodes,
            layout_version: self.layout.version,
            placement_hash: self.region_placement_hash,
        }
    }

    /// Returns those of a partition's replicas that are in this region and have not been removed.
    pub(crate) fn regional_group(&self, regions: &RegionReplicas) -> Nodes {
        regions
            .get(&self.local_region)
            .into_iter()
            .flatten()
            .copied()
            .filter(|id| !self.is_removed(*id))
            .collect()
    }

    /// Returns the other nodes in this region that serve a partition's reads.
    pub(super) fn serving_neighbors(&self, partition: Partition) -> impl Iterator<Item = ReplicaId> {
        let replicas =
            self.layout.replicas_for_reads(partition).and_then(|regions| regions.get(&self.local_region));
        replicas.into_iter().flatten().copied().filter(|replica| *replica != self.local_origin.replica)
    }

    pub(crate) fn layout(&self) -> Arc<Layout> {
        self.layout.clone()
    }

    /// Returns the replicas that receive a partition's writes, by region.
    #[must_use]
    pub fn replicas_for_writes(&self, partition: Partition) -> Option<&RegionReplicas> {
        self.layout.replicas_for_writes(partition)
    }

    /// Returns whether `replica` serves reads for the partition.
    #[must_use]
    pub fn serves_reads(&self, replica: ReplicaId, partition: Partition) -> bool {
        self.layout
            .replicas_for_reads(partition)
            .is_some_and(|regions| regions.values().any(|replicas| replicas.contains(&replica)))
    }

    /// Returns the replicas that serve reads for a partition, in all regions.
    pub(super) fn serving_replicas(&self, partition: Partition) -> impl Iterator<Item = ReplicaId> {
        let regions = self.layout.replicas_for_reads(partition).into_iter().flat_map(BTreeMap::values);
        regions.flatten().copied()
    }

    /// Returns whether partitions are currently being reassigned between nodes.
    pub(super) fn is_rebalancing(&self) -> bool {
        self.layout.next.is_some() && !sojourn_model::injected_bug!(NextLayoutIsForgotten)
    }

    /// Returns the partitions that this node must copy before rebalancing can complete. Each partition maps
    /// to its possible sources, as lists of replicas. Copying from a majority of any one list is enough.
    pub(super) fn partitions_to_sync(&self) -> BTreeMap<Partition, Vec<Vec<ReplicaId>>> {
        self.layout.partitions_node_must_copy(self.local_origin.replica, &self.local_region)
    }

    /// Returns the partitions that are not assigned to this node.
    pub(super) fn partitions_not_assigned_locally(&self) -> impl Iterator<Item = Partition> {
        self.all_partitions().filter(|partition| self.is_not_assigned_to_this_node(*partition))
    }

    /// Returns whether this node is not a replica of the partition, and is not becoming one through
    /// rebalancing.
    pub(super) fn is_not_assigned_to_this_node(&self, partition: Partition) -> bool {
        let me = self.local_origin.replica;
        if sojourn_model::injected_bug!(NextLayoutIsForgotten) {
            !self.serves_reads(me, partition)
        } else {
            !self.is_replica_of(me, partition)
        }
    }

    pub(super) fn all_partitions(&self) -> impl Iterator<Item = Partition> {
        (0..self.layout.partitions.len()).filter_map(|number| u16::try_from(number).ok().map(Partition))
    }

    /// Returns whether `replica` receives the partition's writes. During rebalancing, both the old and the
    /// new replicas do.
    #[must_use]
    pub fn is_replica_of(&self, replica: ReplicaId, partition: Partition) -> bool {
        self.replicas_for_writes(partition)
            .is_some_and(|regions| regions.values().any(|replicas| replicas.contains(&replica)))
    }

    /// Returns whether `replica` is another member of this node's region.
    pub(crate) fn is_peer_in_same_region(&self, replica: ReplicaId) -> bool {
        replica != self.local_origin.replica && self.region_of(replica) == Some(&self.local_region)
    }

    /// Returns whether `replica` is known to have been removed from the cluster. Returns `false` for an
    /// unknown node, because it may have joined recently.
    pub(super) fn is_removed(&self, replica: ReplicaId) -> bool {
        self.removed_nodes.contains(&replica)
    }

    pub(super) fn is_peer(&self, replica: ReplicaId) -> bool {
        replica != self.local_origin.replica && self.node_regions.contains_key(&replica)
    }

    pub(crate) fn peers(&self) -> Vec<ReplicaId> {
        self.node_regions.keys().copied().filter(|replica| *replica != self.local_origin.replica).collect()
    }

    /// Returns the other replicas of a partition in this node's region.
    pub(super) fn other_replicas_in_region(&self, partition: Partition) -> impl Iterator<Item = ReplicaId> {
        let replicas =
            self.replicas_for_writes(partition).and_then(|regions| regions.get(&self.local_region));
        replicas.into_iter().flatten().copied().filter(|replica| *replica != self.local_origin.replica)
    }

    /// Returns the partitions that both this node and `peer` replicate, in ascending order.
    pub(super) fn shared_partitions(&self, peer: ReplicaId) -> Vec<Partition> {
        self.all_partitions()
            .filter(|partition| {
                self.is_replica_of(self.local_origin.replica, *partition)
                    && self.is_replica_of(peer, *partition)
            })
            .collect()
    }
}

/// Picks one of `candidates` by rendezvous hashing (Thaler and Ravishankar, 1998). The chosen node sends or
/// relays the entries that node `origin` writes in `partition`.
///
/// All nodes make the same choice, and different origins and partitions are spread across the candidates. If
/// a candidate leaves, only its own assignments move.
pub(super) fn pick_by_rendezvous_hash(
    partition: Partition,
    origin: ReplicaId,
    candidates: impl Iterator<Item = ReplicaId>,
) -> Option<ReplicaId> {
    candidates.max_by_key(|candidate| {
        let mut bytes = [0; 6];
        bytes[..2].copy_from_slice(&partition.0.to_be_bytes());
        bytes[2..4].copy_from_slice(&origin.0.to_be_bytes());
        bytes[4..].copy_from_slice(&candidate.0.to_be_bytes());
        (xxh3_64(&bytes), *candidate)
    })
}

#[cfg(test)]
impl Topology {
    pub(super) fn for_test(
        local_origin: Origin,
        node_regions: BTreeMap<ReplicaId, String>,
        layout: Arc<Layout>,
    ) -> Self {
        let local_region = node_regions[&local_origin.replica].clone();
        Self {
            region_placement_hash: hash_region_placement(&layout, &local_region),
            local_origin,
            local_region,
            node_regions,
            removed_nodes: BTreeSet::new(),
            layout,
        }
    }
}
