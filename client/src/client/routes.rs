//! The routing table, combined with a connection pool for each node.

use std::collections::BTreeMap;
use std::sync::Arc;

use sojourn_proto::cluster::v1::Layout;

use super::node::NodePool;
use crate::config::ClientConfig;
use crate::routing::{RouteTarget, RoutingTable};
use crate::transport::Dialer;

/// A routing table and its nodes' connection pools. `node_pools[i]` belongs to node `i` of the table.
#[derive(Default)]
pub(super) struct Routes {
    pub(super) table: RoutingTable,
    pub(super) nodes: Vec<Arc<NodePool>>,
}

impl Routes {
    /// Builds the routes for a partition layout. Reuses the connection pools in `previous` for unchanged
    /// nodes. New pools connect on first use.
    pub(super) fn new(
        layout: &Layout,
        region: &str,
        previous: &Self,
        dialer: &Dialer,
        config: &ClientConfig,
    ) -> Self {
        let table = RoutingTable::new(layout, region);
        let known: BTreeMap<_, _> = previous.nodes.iter().map(|node| (&node.identity, node)).collect();
        let nodes = table.nodes.iter().map(|node| match known.get(node) {
            Some(known) => Arc::clone(known),
            None => Arc::new(NodePool::new(node.clone(), dialer, config)),
        });
        let nodes = nodes.collect();
        Self { table, nodes }
    }

    /// Returns the index and connection pool of the node to try next. `RoutingTable::choose_node` explains the order.
    pub(super) fn choose_node(
        &self,
        target: RouteTarget,
        round_robin_offset: usize,
        tried: &[usize],
        failures: impl Fn(&NodePool) -> u32,
    ) -> Option<(usize, &Arc<NodePool>)> {
        let index = self.table.choose_node(target, round_robin_offset, tried, |index| {
            self.nodes.get(index).map_or(u32::MAX, |n| failures(n))
        })?;
        self.nodes.get(index).map(|node| (index, node))
    }
}
