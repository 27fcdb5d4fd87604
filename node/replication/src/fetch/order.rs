//! Which replicas are asked for which keys, and in which order.

use std::collections::BTreeMap;

use sojourn_membership::{Membership, MembershipWatch};
use sojourn_model::session::{Key, Partition, ReplicaId};

/// Keys by their partitions.
#[must_use]
pub fn by_partition(membership: &MembershipWatch, keys: Vec<Key>) -> BTreeMap<Partition, Vec<Key>> {
    let count = membership.borrow().layout.partition_count;
    let mut by_partition: BTreeMap<Partition, Vec<Key>> = BTreeMap::new();
    for key in keys {
        by_partition.entry(key.partition(count)).or_default().push(key);
    }
    by_partition
}

/// The replicas that serve a partition, those of this node's region first.
#[must_use]
pub fn nearest_first(membership: &Membership, me: ReplicaId, partition: Partition) -> Vec<ReplicaId> {
    let here = membership.nodes.get(&me).map(|node| &node.region);
    let Some(regions) = membership.layout.read_replicas(partition) else { return Vec::new() };
    let near = regions.iter().filter(|(region, _)| Some(*region) == here);
    let far = regions.iter().filter(|(region, _)| Some(*region) != here);
    near.chain(far).flat_map(|(_, replicas)| replicas).copied().collect()
}
