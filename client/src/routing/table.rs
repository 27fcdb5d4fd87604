//! The client's view of the partition layout, and the order in which it tries nodes.

use std::collections::BTreeMap;

use sojourn_proto::cluster::v1::Layout;

use super::locator::{RouteTarget, partition_for_key_prefix};

/// The name, region and address of a node that serves requests.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodeIdentity {
    pub(crate) name: String,
    pub(crate) region: String,
    pub(crate) address: String,
}

/// The cluster's nodes, and which of them store each partition. Nodes are identified by their index in
/// `nodes`.
#[derive(Debug, Default)]
pub(crate) struct RoutingTable {
    pub(crate) layout_version: u64,
    /// The Raft log index of the cluster state that the partition layout was built from, or 0 if the node did
    /// not report it. If two layouts have the same version, the one with the higher index is newer.
    pub(crate) layout_raft_index: u64,
    pub(crate) nodes: Vec<NodeIdentity>,
    partition_count: u32,
    /// For each partition, the indexes of the nodes in all regions that store it. Within each region, the
    /// most preferred node comes first.
    replicas_by_partition: Vec<Box<[usize]>>,
    local_region_node_indexes: Vec<usize>,
    remote_region_node_indexes: Vec<usize>,
}

impl RoutingTable {
    /// Builds the routing table from the cluster's partition layout, for a client in `region`.
    pub(crate) fn new(layout: &Layout, region: &str) -> Self {
        let nodes: Vec<NodeIdentity> = layout
            .nodes
            .iter()
            .map(|node| NodeIdentity {
                name: node.name.clone(),
                region: node.region.clone(),
                address: node.address.clone(),
            })
            .collect();
        let indexes: BTreeMap<u32, usize> =
            layout.nodes.iter().enumerate().map(|(index, node)| (node.replica_id, index)).collect();
        let replicas_by_partition = layout
            .partitions
            .iter()
            .map(|entry| entry.replica_ids.iter().filter_map(|id| indexes.get(id).copied()).collect())
            .collect();
        let (local_region_node_indexes, remote_region_node_indexes) =
            (0..nodes.len()).partition(|&index| nodes[index].region == region);
        let layout_version = layout.version;
        let layout_raft_index = layout.epoch;
        let partition_count = layout.partition_count;
        Self {
            layout_version,
            layout_raft_index,
            nodes,
            partition_count,
            replicas_by_partition,
            local_region_node_indexes,
            remote_region_node_indexes,
        }
    }

    /// Returns a node's index in `nodes`, or `None` if the table does not contain the node.
    pub(crate) fn node_index(&self, node: &NodeIdentity) -> Option<usize> {
        self.nodes.iter().position(|known| known == node)
    }

    /// Returns all nodes in order of preference:
    ///
    /// 1. replicas in the client's region;
    /// 2. other nodes in that region, which forward the request;
    /// 3. replicas in remote regions;
    /// 4. the remaining nodes.
    ///
    /// `round_robin_offset` rotates the non-replicas, to balance the load between them.
    pub(crate) fn nodes_by_preference(
        &self,
        target: RouteTarget,
        round_robin_offset: usize,
    ) -> impl Iterator<Item = usize> + '_ {
        let replicas = self.replicas_for_target(target);
        let is_local = move |index: &usize| self.local_region_node_indexes.contains(index);
        let is_non_replica = move |index: &usize| !replicas.contains(index);
        let local_replicas = replicas.iter().copied().filter(is_local);
        let local_others = nodes_in_round_robin_order(&self.local_region_node_indexes, round_robin_offset)
            .filter(is_non_replica);
        let remote_replicas = replicas.iter().copied().filter(move |index| !is_local(index));
        let remote_others = nodes_in_round_robin_order(&self.remote_region_node_indexes, round_robin_offset)
            .filter(is_non_replica);
        local_replicas.chain(local_others).chain(remote_replicas).chain(remote_others)
    }

    /// Returns the number of partitions that store sessions.
    pub(crate) fn partition_count(&self) -> u32 {
        self.partition_count
    }

    /// Returns the partition that stores the session that `target` identifies. Returns `None` for
    /// [`RouteTarget::AnyNode`].
    pub(crate) fn partition_for_target(&self, target: RouteTarget) -> Option<u32> {
        match target {
            RouteTarget::AnyNode => None,
            RouteTarget::SessionKeyPrefix(prefix) => {
                u32::try_from(partition_for_key_prefix(prefix, self.partition_count)).ok()
            }
        }
    }

    /// Returns the indexes of the nodes that store a partition, starting with those in the client's region.
    pub(crate) fn partition_replicas(&self, partition: u32) -> impl Iterator<Item = usize> + '_ {
        let entry =
            usize::try_from(partition).ok().and_then(|partition| self.replicas_by_partition.get(partition));
        let replicas = entry.map_or(&[][..], AsRef::as_ref);
        let is_local = |index: &usize| self.local_region_node_indexes.contains(index);
        replicas
            .iter()
            .copied()
            .filter(is_local)
            .chain(replicas.iter().copied().filter(move |index| !is_local(index)))
    }

    /// Returns the index of the node to try next: the most preferred node that is not in `tried` and whose
    /// `penalty` is 0.
    ///
    /// If there is no such node, returns the untried node with the lowest `penalty`. If all nodes have been
    /// tried, returns the most preferred one again.
    pub(crate) fn choose_node(
        &self,
        target: RouteTarget,
        round_robin_offset: usize,
        tried: &[usize],
        penalty: impl Fn(usize) -> u32,
    ) -> Option<usize> {
        let is_untried = |index: &usize| !tried.contains(index);
        self.nodes_by_preference(target, round_robin_offset)
            .find(|index| is_untried(index) && penalty(*index) == 0)
            .or_else(|| {
                self.nodes_by_preference(target, round_robin_offset)
                    .filter(is_untried)
                    .min_by_key(|index| penalty(*index))
            })
            .or_else(|| self.nodes_by_preference(target, round_robin_offset).next())
    }

    fn replicas_for_target(&self, target: RouteTarget) -> &[usize] {
        match target {
            RouteTarget::AnyNode => &[],
            RouteTarget::SessionKeyPrefix(prefix) => self
                .replicas_by_partition
                .get(partition_for_key_prefix(prefix, self.partition_count))
                .map_or(&[], AsRef::as_ref),
        }
    }
}

fn nodes_in_round_robin_order(nodes: &[usize], offset: usize) -> impl Iterator<Item = usize> + '_ {
    let start = offset.checked_rem(nodes.len()).unwrap_or(0);
    nodes.iter().copied().cycle().skip(start).take(nodes.len())
}
