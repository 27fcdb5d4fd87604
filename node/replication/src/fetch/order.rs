//! Groups keys by partition, and orders the replicas to fetch them from.

use std::collections::BTreeMap;

use sojourn_membership::{Membership, MembershipWatch};
use sojourn_model::session::{Key, Partition, ReplicaId};

/// Groups `keys` by the partition that they belong to.
#[must_use]
pub fn group_keys_by_partition(
    membership: &MembershipWatch,
    keys: Vec<Key>,
) -> BTreeMap<Partition, Vec<Key>> {
    let count = membership.borrow().layout.partition_count;
    let mut by_partition: BTreeMap<Partition, Vec<Key>> = BTreeMap::new();
    for key in keys {
        by_partition.entry(key.partition(count)).or_default().push(key);
    }
    by_partition
}

/// Returns the replicas that serve a partition, starting with those in this node's region.
#[must_use]
pub fn replicas_nearest_first(
    membership: &Membership,
    me: ReplicaId,
    partition: Partition,
) -> Vec<ReplicaId> {
    let local_region = membership.nodes.get(&me).map(|node| &node.region);
    let Some(regions) = membership.layout.replicas_for_reads(partition) else { return Vec::new() };
    let near = regions.iter().filter(|(region, _)| Some(*region) == local_region);
    let far = regions.iter().filter(|(region, _)| Some(*region) != local_region);
    near.chain(far).flat_map(|(_, replicas)| replicas).copied().collect()
}
