//! The routing table, combined with a connection pool for each node.

use std::collections::BTreeMap;
use std::sync::Arc;

use sojourn_proto::cluster::v1::Layout;

use super::node::NodeConnectionPool;
use crate::config::ClientConfig;
use crate::routing::{RouteTarget, RoutingTable};
use crate::transport::Dialer;

/// A routing table and its nodes' connection pools. `node_pools[i]` belongs to node `i` of the table.
#[derive(Default)]
pub(super) struct RoutingSnapshot {
    pub(super) table: RoutingTable,
    pub(super) node_pools: Vec<Arc<NodeConnectionPool>>,
}

impl RoutingSnapshot {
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
        let known: BTreeMap<_, _> = previous.node_pools.iter().map(|node| (&node.identity, node)).collect();
        let node_pools = table.nodes.iter().map(|node| match known.get(node) {
            Some(known) => Arc::clone(known),
            None => Arc::new(NodeConnectionPool::new(node.clone(), dialer, config)),
        });
        let node_pools = node_pools.collect();
        Self { table, node_pools }
    }

    /// Returns the index and connection pool of the node to try next. Prefers nodes that are not in `tried`
    /// and have the lowest `penalty`, then nodes in the client's region, then replicas of `target`.
    pub(super) fn choose_node(
        &self,
        target: RouteTarget,
        round_robin_offset: usize,
        tried: &[usize],
        penalty: impl Fn(&NodeConnectionPool) -> u32,
    ) -> Option<(usize, &Arc<NodeConnectionPool>)> {
        let index = self.table.choose_node(target, round_robin_offset, tried, |index| {
            self.node_pools.get(index).map_or(u32::MAX, |n| penalty(n))
        })?;
        self.node_pools.get(index).map(|node| (index, node))
    }
}
