//! Determines which nodes are running and connected to each other, from the statuses of the nodes that
//! respond. This module is pure: it uses no clock, randomness or I/O.

use std::collections::{BTreeMap, BTreeSet};

use sojourn_toolkit::cluster::NodeStatusView;

/// Which nodes are running and which pairs of nodes are connected, according to the nodes that returned a
/// status.
pub(super) struct ClusterConnectivity<'a> {
    pub(super) node_views: &'a [NodeStatusView],
    /// Whether the replication connection between two nodes is up, keyed by the sorted pair of node names. It
    /// counts as down if either node reports it as down.
    is_link_up_by_node_pair: BTreeMap<(&'a str, &'a str), bool>,
    /// The names of the nodes that are known to be running, because they returned a status or another node is
    /// connected to them.
    running_nodes: BTreeSet<&'a str>,
}

/// A summary of the node-to-node connections between two regions, or within one region. It covers only
/// running nodes.
#[derive(Default)]
pub(super) struct RegionLinkSummary<'a> {
    pub(super) up_link_count: usize,
    pub(super) down_links: Vec<(&'a str, &'a str)>,
}

impl<'a> ClusterConnectivity<'a> {
    pub(super) fn from_node_views(node_views: &'a [NodeStatusView]) -> Self {
        let mut is_link_up_by_node_pair = BTreeMap::new();
        let mut running_nodes = BTreeSet::new();
        for view in node_views {
            let Ok(status) = &view.status else { continue };
            running_nodes.insert(view.node.name.as_str());
            for peer in &status.peers {
                *is_link_up_by_node_pair.entry(sorted_pair(&view.node.name, &peer.name)).or_insert(true) &=
                    peer.connected;
                if peer.connected {
                    running_nodes.insert(peer.name.as_str());
                }
            }
        }
        Self { node_views, is_link_up_by_node_pair, running_nodes }
    }

    pub(super) fn is_node_running(&self, view: &NodeStatusView) -> bool {
        self.running_nodes.contains(view.node.name.as_str())
    }

    /// Returns whether two nodes are connected to each other, or `None` if neither node reported on the
    /// connection.
    pub(super) fn is_link_up(&self, first: &'a NodeStatusView, second: &'a NodeStatusView) -> Option<bool> {
        self.is_link_up_by_node_pair.get(&sorted_pair(&first.node.name, &second.node.name)).copied()
    }

    pub(super) fn nodes_by_region(&self) -> BTreeMap<&'a str, Vec<&'a NodeStatusView>> {
        let mut regions: BTreeMap<&str, Vec<&NodeStatusView>> = BTreeMap::new();
        for view in self.node_views {
            regions.entry(&view.node.region).or_default().push(view);
        }
        regions
    }

    /// Groups the node-to-node connections by sorted pair of region names. Omits connections to nodes that
    /// are down, because that outage is reported separately.
    pub(super) fn links_by_region_pair(&self) -> BTreeMap<(&'a str, &'a str), RegionLinkSummary<'a>> {
        let running: Vec<&NodeStatusView> =
            self.node_views.iter().filter(|view| self.is_node_running(view)).collect();
        let mut by_regions: BTreeMap<_, RegionLinkSummary<'_>> = BTreeMap::new();
        for (index, first) in running.iter().enumerate() {
            for second in &running[index + 1..] {
                let Some(is_up) = self.is_link_up(first, second) else { continue };
                let links =
                    by_regions.entry(sorted_pair(&first.node.region, &second.node.region)).or_default();
                if is_up {
                    links.up_link_count += 1;
                } else {
                    links.down_links.push((&first.node.name, &second.node.name));
                }
            }
        }
        by_regions
    }

    /// Splits the running regions into groups that can still replicate to each other, directly or through
    /// another region. More than one group means a network partition.
    pub(super) fn connected_region_groups(&self) -> Vec<BTreeSet<&'a str>> {
        let is_running = |nodes: &Vec<&NodeStatusView>| nodes.iter().any(|view| self.is_node_running(view));
        let running = self.nodes_by_region().into_iter().filter(|(_, nodes)| is_running(nodes));
        let mut sides: Vec<BTreeSet<&str>> = running.map(|(region, _)| BTreeSet::from([region])).collect();
        // Start with one group per region, and merge two groups wherever a link between them is up.
        for ((first, second), _) in
            self.links_by_region_pair().into_iter().filter(|(_, links)| links.up_link_count > 0)
        {
            let (joined, apart): (Vec<_>, Vec<_>) =
                sides.into_iter().partition(|side| side.contains(first) || side.contains(second));
            sides = apart;
            sides.push(joined.into_iter().flatten().collect());
        }
        sides.sort();
        sides
    }
}

fn sorted_pair<'a>(first: &'a str, second: &'a str) -> (&'a str, &'a str) {
    (first.min(second), first.max(second))
}
