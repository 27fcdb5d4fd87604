//! The client's view of the partition layout, and the order in which it tries nodes.

use std::collections::BTreeMap;

use sojourn_proto::cluster::v1::Layout;

use super::place::{Place, partition};

/// The name, region and address of a node that serves requests.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TableNode {
    pub(crate) name: String,
    pub(crate) region: String,
    pub(crate) address: String,
}

/// The nodes in the layout, and the replicas of each partition. Nodes are identified by their index in
/// `nodes`.
#[derive(Debug, Default)]
pub(crate) struct Table {
    pub(crate) version: u64,
    /// Orders layouts that have the same version. 0 if the node did not report an epoch.
    pub(crate) epoch: u64,
    pub(crate) nodes: Vec<TableNode>,
    partition_count: u32,
    /// For each partition, the indexes of its replicas in all regions, in order of preference.
    replicas: Vec<Box<[usize]>>,
    own_nodes: Vec<usize>,
    other_nodes: Vec<usize>,
}

impl Table {
    /// Builds the routing table from a layout, for a client in `region`.
    pub(crate) fn new(layout: &Layout, region: &str) -> Self {
        let nodes: Vec<TableNode> = layout
            .nodes
            .iter()
            .map(|node| TableNode {
                name: node.name.clone(),
                region: node.region.clone(),
                address: node.address.clone(),
            })
            .collect();
        let indexes: BTreeMap<u32, usize> =
            layout.nodes.iter().enumerate().map(|(index, node)| (node.replica_id, index)).collect();
        let replicas = layout
            .partitions
            .iter()
            .map(|entry| entry.replica_ids.iter().filter_map(|id| indexes.get(id).copied()).collect())
            .collect();
        let (own_nodes, other_nodes) = (0..nodes.len()).partition(|&index| nodes[index].region == region);
        let (version, epoch, partition_count) = (layout.version, layout.epoch, layout.partition_count);
        Self { version, epoch, nodes, partition_count, replicas, own_nodes, other_nodes }
    }

    /// Returns a node's index, or `None` if the node is not in the layout.
    pub(crate) fn index_of(&self, node: &TableNode) -> Option<usize> {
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
    pub(crate) fn order(&self, place: Place, spread: usize) -> impl Iterator<Item = usize> + '_ {
        let replicas = self.replicas_of(place);
        let own = move |index: &usize| self.own_nodes.contains(index);
        let forwards = move |index: &usize| !replicas.contains(index);
        let own_replicas = replicas.iter().copied().filter(own);
        let own_others = rotated(&self.own_nodes, spread).filter(forwards);
        let other_replicas = replicas.iter().copied().filter(move |index| !own(index));
        let others = rotated(&self.other_nodes, spread).filter(forwards);
        own_replicas.chain(own_others).chain(other_replicas).chain(others)
    }

    /// Returns the number of session partitions.
    pub(crate) fn partition_count(&self) -> u32 {
        self.partition_count
    }

    /// Returns the partition that `target` maps to, or `None` for [`Place::Anywhere`].
    pub(crate) fn partition_of(&self, place: Place) -> Option<u32> {
        match place {
            Place::Anywhere => None,
            Place::Leading(leading) => u32::try_from(partition(leading, self.partition_count)).ok(),
        }
    }

    /// Returns the replicas of a partition, starting with those in the client's region.
    pub(crate) fn holders(&self, partition: u32) -> impl Iterator<Item = usize> + '_ {
        let held = usize::try_from(partition).ok().and_then(|partition| self.replicas.get(partition));
        let replicas = held.map_or(&[][..], AsRef::as_ref);
        let own = |index: &usize| self.own_nodes.contains(index);
        replicas.iter().copied().filter(own).chain(replicas.iter().copied().filter(move |index| !own(index)))
    }

    /// Returns the node to try next, which is the most preferred node that is healthy and not in `tried`.
    ///
    /// If no untried node is healthy, returns the one with the fewest `failures`. If all nodes have been
    /// tried, returns the most preferred one again.
    pub(crate) fn choose(
        &self,
        place: Place,
        spread: usize,
        tried: &[usize],
        failures: impl Fn(usize) -> u32,
    ) -> Option<usize> {
        let fresh = |index: &usize| !tried.contains(index);
        self.order(place, spread)
            .find(|index| fresh(index) && failures(*index) == 0)
            .or_else(|| self.order(place, spread).filter(fresh).min_by_key(|index| failures(*index)))
            .or_else(|| self.order(place, spread).next())
    }

    fn replicas_of(&self, place: Place) -> &[usize] {
        match place {
            Place::Anywhere => &[],
            Place::Leading(leading) => {
                self.replicas.get(partition(leading, self.partition_count)).map_or(&[], AsRef::as_ref)
            }
        }
    }
}

fn rotated(nodes: &[usize], by: usize) -> impl Iterator<Item = usize> + '_ {
    let start = by.checked_rem(nodes.len()).unwrap_or(0);
    nodes.iter().copied().cycle().skip(start).take(nodes.len())
}
