//! Finds the nodes that serve a partition.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::RwLock;
use sojourn_membership::{Membership, MembershipWatch, NodeState};
use sojourn_model::session::{Partition, ReplicaId};

/// Whether a partition is served by this node or by other nodes.
#[derive(Debug, PartialEq, Eq)]
pub enum Place {
    /// This node serves the partition.
    Here,
    /// Only other nodes serve the partition. Nodes in this region come first, and each region's nodes are in
    /// order of preference.
    There(Vec<ReplicaId>),
}

/// Finds a partition's replicas in the current layout.
pub struct Router {
    membership: MembershipWatch,
    own: ReplicaId,
    region: String,
    /// The partitions that this node serves, cached with the membership from which they were computed.
    served: RwLock<Option<(Arc<Membership>, Served)>>,
}

/// A flag for each partition that says whether this node serves it.
#[derive(Clone)]
struct Served(Arc<[bool]>);

impl Served {
    fn contains(&self, partition: Partition) -> bool {
        self.0.get(usize::from(partition.0)) == Some(&true)
    }
}

impl Router {
    /// Creates a router for the node `local_replica` in `region`, which follows changes to `membership`.
    #[must_use]
    pub fn new(membership: MembershipWatch, own: ReplicaId, region: String) -> Self {
        Self { membership, own, region, served: RwLock::default() }
    }

    /// Returns this node's replica ID.
    #[must_use]
    pub fn own(&self) -> ReplicaId {
        self.own
    }

    /// Returns the name of this node's region.
    #[must_use]
    pub fn region(&self) -> &str {
        &self.region
    }

    /// Returns whether this node serves `partition`, or else which nodes do. A future replica during
    /// rebalancing does not count, because it may lack acknowledged writes.
    #[must_use]
    pub fn place(&self, partition: Partition) -> Place {
        if self.is_here(partition) { Place::Here } else { Place::There(self.other_replicas(partition)) }
    }

    /// Returns the other nodes that serve `partition`. Nodes in this region come first, and each region's
    /// nodes are in order of preference.
    #[must_use]
    pub fn other_replicas(&self, partition: Partition) -> Vec<ReplicaId> {
        let membership = self.membership.borrow();
        let Some(regions) = membership.layout.read_replicas(partition) else { return Vec::new() };
        let local = regions.get(&self.region).map_or(&[][..], Vec::as_slice);
        let remote =
            regions.iter().filter(|(region, _)| **region != self.region).flat_map(|(_, nodes)| nodes);
        local.iter().chain(remote).copied().filter(|replica| *replica != self.own).collect()
    }

    /// Returns whether this node serves `partition` in the current layout.
    #[must_use]
    pub fn is_here(&self, partition: Partition) -> bool {
        self.served().contains(partition)
    }

    /// Returns the partitions that this node serves, recomputing them only if the membership has changed.
    fn served(&self) -> Served {
        let membership = self.membership.borrow();
        if let Some((of, served)) = &*self.served.read()
            && Arc::ptr_eq(of, &membership)
        {
            return served.clone();
        }
        let all = (0..=u16::MAX).map_while(|partition| membership.layout.read_replicas(Partition(partition)));
        let own = all.map(|regions| regions.get(&self.region).is_some_and(|local| local.contains(&self.own)));
        self.served.write().insert((Arc::clone(&membership), Served(own.collect()))).1.clone()
    }

    /// Returns whether this node serves at least one session partition.
    #[must_use]
    pub fn holds_any(&self) -> bool {
        let membership = self.membership.borrow();
        let held = |regions: &sojourn_model::placement::RegionReplicas| {
            regions.get(&self.region).is_some_and(|local| local.contains(&self.own))
        };
        membership.layout.session_partitions().any(held)
    }

    /// Returns the other active nodes that can create sessions, with those in this region first.
    #[must_use]
    pub fn others(&self) -> Vec<ReplicaId> {
        let membership = self.membership.borrow();
        let regions = membership.layout.session_partitions().flat_map(BTreeMap::values);
        let serving: BTreeSet<ReplicaId> = regions.flatten().copied().collect();
        let active = membership.nodes.values().filter(|node| node.state == NodeState::Active);
        let mut others: Vec<_> =
            active.filter(|node| node.replica != self.own && serving.contains(&node.replica)).collect();
        others.sort_by_key(|node| (node.region != self.region, node.replica));
        others.into_iter().map(|node| node.replica).collect()
    }

    /// Returns a snapshot of the current membership.
    #[must_use]
    pub fn membership(&self) -> Arc<Membership> {
        self.membership.borrow().clone()
    }

    /// Returns a handle for watching membership changes.
    #[must_use]
    pub fn watch(&self) -> MembershipWatch {
        self.membership.clone()
    }
}
