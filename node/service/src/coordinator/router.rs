//! Where a session's partition is served.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::RwLock;
use sojourn_membership::{Membership, MembershipWatch, NodeState};
use sojourn_model::session::{Partition, ReplicaId};

/// Where a call goes.
#[derive(Debug, PartialEq, Eq)]
pub enum Place {
    /// This node serves it.
    Here,
    /// These nodes serve it: first those of this node's region, and within each region in order of preference.
    There(Vec<ReplicaId>),
}

/// Finds replicas by the layout of the moment.
pub struct Router {
    membership: MembershipWatch,
    own: ReplicaId,
    region: String,
    /// With the membership that it was worked out from.
    served: RwLock<Option<(Arc<Membership>, Served)>>,
}

/// By partition, whether this node serves it.
#[derive(Clone)]
struct Served(Arc<[bool]>);

impl Served {
    fn contains(&self, partition: Partition) -> bool {
        self.0.get(usize::from(partition.0)) == Some(&true)
    }
}

impl Router {
    /// Follows `membership`, as the node `own` of a region.
    #[must_use]
    pub fn new(membership: MembershipWatch, own: ReplicaId, region: String) -> Self {
        Self { membership, own, region, served: RwLock::default() }
    }

    /// This node.
    #[must_use]
    pub fn own(&self) -> ReplicaId {
        self.own
    }

    /// This node's region.
    #[must_use]
    pub fn region(&self) -> &str {
        &self.region
    }

    /// Where the replicas are that serve a partition. A node that is about to
    /// serve it does not count: it may lack what the others have acknowledged.
    #[must_use]
    pub fn place(&self, partition: Partition) -> Place {
        if self.is_here(partition) { Place::Here } else { Place::There(self.other_replicas(partition)) }
    }

    /// The other nodes that serve a partition: first those of this region, each region in order of preference.
    #[must_use]
    pub fn other_replicas(&self, partition: Partition) -> Vec<ReplicaId> {
        let membership = self.membership.borrow();
        let Some(regions) = membership.layout.read_replicas(partition) else { return Vec::new() };
        let local = regions.get(&self.region).map_or(&[][..], Vec::as_slice);
        let remote =
            regions.iter().filter(|(region, _)| **region != self.region).flat_map(|(_, nodes)| nodes);
        local.iter().chain(remote).copied().filter(|replica| *replica != self.own).collect()
    }

    /// Whether this node serves a partition.
    #[must_use]
    pub fn is_here(&self, partition: Partition) -> bool {
        self.served().contains(partition)
    }

    /// What this node serves by the layout of the moment.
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

    /// Whether this node serves any partition of sessions.
    #[must_use]
    pub fn holds_any(&self) -> bool {
        let membership = self.membership.borrow();
        let held = |regions: &sojourn_model::placement::RegionReplicas| {
            regions.get(&self.region).is_some_and(|local| local.contains(&self.own))
        };
        membership.layout.session_partitions().any(held)
    }

    /// Other nodes that take new sessions: first those of this node's region.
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

    /// The membership of the moment.
    #[must_use]
    pub fn membership(&self) -> Arc<Membership> {
        self.membership.borrow().clone()
    }

    /// Follows the membership.
    #[must_use]
    pub fn watch(&self) -> MembershipWatch {
        self.membership.clone()
    }
}
