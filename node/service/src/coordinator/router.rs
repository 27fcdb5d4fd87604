//! Finds the nodes that serve a partition.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::RwLock;
use sojourn_membership::{Membership, MembershipWatch, NodeState};
use sojourn_model::session::{Partition, ReplicaId};

/// Whether a partition is served by this node or by other nodes.
#[derive(Debug, PartialEq, Eq)]
pub enum PartitionLocation {
    /// This node serves the partition.
    Here,
    /// Only the listed other nodes serve the partition. Nodes in this region come first, and each region's
    /// nodes are in order of preference.
    There(Vec<ReplicaId>),
}

/// Finds a partition's replicas in the current layout.
pub struct Router {
    membership: MembershipWatch,
    local_replica: ReplicaId,
    local_region: String,
    /// The partitions that this node serves, cached with the membership from which they were computed.
    served_partitions_cache: RwLock<Option<(Arc<Membership>, ServedPartitions)>>,
}

/// A flag for each partition that says whether this node serves it.
#[derive(Clone)]
struct ServedPartitions(Arc<[bool]>);

impl ServedPartitions {
    fn contains(&self, partition: Partition) -> bool {
        self.0.get(usize::from(partition.0)) == Some(&true)
    }
}

impl Router {
    /// Creates a router for the node `local_replica` in `region`, which follows changes to `membership`.
    #[must_use]
    pub fn new(membership: MembershipWatch, local_replica: ReplicaId, local_region: String) -> Self {
        Self { membership, local_replica, local_region, served_partitions_cache: RwLock::default() }
    }

    /// Returns this node's replica ID.
    #[must_use]
    pub fn local_replica(&self) -> ReplicaId {
        self.local_replica
    }

    /// Returns the name of this node's region.
    #[must_use]
    pub fn local_region(&self) -> &str {
        &self.local_region
    }

    /// Returns whether this node serves `partition`, and if not, which nodes do. During rebalancing, a node
    /// does not serve a partition that it is still receiving, because it may lack acknowledged writes.
    #[must_use]
    pub fn locate_partition(&self, partition: Partition) -> PartitionLocation {
        if self.serves_partition(partition) {
            PartitionLocation::Here
        } else {
            PartitionLocation::There(self.other_replicas(partition))
        }
    }

    /// Returns the other nodes that serve `partition`. Nodes in this region come first, and each region's
    /// nodes are in order of preference.
    #[must_use]
    pub fn other_replicas(&self, partition: Partition) -> Vec<ReplicaId> {
        let membership = self.membership.borrow();
        let Some(regions) = membership.layout.replicas_for_reads(partition) else { return Vec::new() };
        let local = regions.get(&self.local_region).map_or(&[][..], Vec::as_slice);
        let remote =
            regions.iter().filter(|(region, _)| **region != self.local_region).flat_map(|(_, nodes)| nodes);
        local.iter().chain(remote).copied().filter(|replica| *replica != self.local_replica).collect()
    }

    /// Returns whether this node serves `partition` in the current layout.
    #[must_use]
    pub fn serves_partition(&self, partition: Partition) -> bool {
        self.served_partitions().contains(partition)
    }

    /// Returns the partitions that this node serves, recomputing them only if the membership has changed.
    fn served_partitions(&self) -> ServedPartitions {
        let membership = self.membership.borrow();
        if let Some((cached_membership, served)) = &*self.served_partitions_cache.read()
            && Arc::ptr_eq(cached_membership, &membership)
        {
            return served.clone();
        }
        let replicas_by_partition =
            (0..=u16::MAX).map_while(|partition| membership.layout.replicas_for_reads(Partition(partition)));
        let is_served = replicas_by_partition.map(|regions| {
            regions.get(&self.local_region).is_some_and(|local| local.contains(&self.local_replica))
        });
        self.served_partitions_cache
            .write()
            .insert((Arc::clone(&membership), ServedPartitions(is_served.collect())))
            .1
            .clone()
    }

    /// Returns whether this node serves at least one partition of sessions. The partition for policies and
    /// principals, which every node stores, does not count.
    #[must_use]
    pub fn serves_any_partition(&self) -> bool {
        let membership = self.membership.borrow();
        let is_served = |regions: &sojourn_model::placement::RegionReplicas| {
            regions.get(&self.local_region).is_some_and(|local| local.contains(&self.local_replica))
        };
        membership.layout.replicas_per_session_partition().any(is_served)
    }

    /// Returns the other active nodes that can create sessions, with those in this region first.
    #[must_use]
    pub fn other_serving_nodes(&self) -> Vec<ReplicaId> {
        let membership = self.membership.borrow();
        let regions = membership.layout.replicas_per_session_partition().flat_map(BTreeMap::values);
        let serving: BTreeSet<ReplicaId> = regions.flatten().copied().collect();
        let active = membership.nodes.values().filter(|node| node.state == NodeState::Active);
        let mut others: Vec<_> = active
            .filter(|node| node.replica != self.local_replica && serving.contains(&node.replica))
            .collect();
        others.sort_by_key(|node| (node.region != self.local_region, node.replica));
        others.into_iter().map(|node| node.replica).collect()
    }

    /// Returns a snapshot of the current membership.
    #[must_use]
    pub fn membership(&self) -> Arc<Membership> {
        self.membership.borrow().clone()
    }

    /// Returns a handle for watching membership changes.
    #[must_use]
    pub fn membership_watch(&self) -> MembershipWatch {
        self.membership.clone()
    }
}
