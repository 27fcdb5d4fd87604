//! The routing table, combined with a connection pool for each node.

use std::collections::BTreeMap;
use std::sync::Arc;

use sojourn_proto::cluster::v1::Layout;

use super::node::Node;
use crate::config::ClientConfig;
use crate::routing::{Place, Table};
use crate::transport::Dialer;

/// A routing table and its nodes' connection pools. `nodes[i]` belongs to node `i` of the table.
#[derive(Default)]
pub(super) struct Routes {
    pub(super) table: Table,
    pub(super) nodes: Vec<Arc<Node>>,
}

impl Routes {
    /// Builds the routes for a layout. Reuses the connection pools in `previous` for unchanged nodes. New
    /// pools connect on first use.
    pub(super) fn new(
        layout: &Layout,
        region: &str,
        before: &Self,
        dialer: &Dialer,
        config: &ClientConfig,
    ) -> Self {
        let table = Table::new(layout, region);
        let known: BTreeMap<_, _> = before.nodes.iter().map(|node| (&node.identity, node)).collect();
        let nodes = table.nodes.iter().map(|node| match known.get(node) {
            Some(known) => Arc::clone(known),
            None => Arc::new(Node::new(node.clone(), dialer, config)),
        });
        let nodes = nodes.collect();
        Self { table, nodes }
    }

    /// Returns the index and connection pool of the node to try next. `Table::choose` explains the order.
    pub(super) fn choose(
        &self,
        place: Place,
        spread: usize,
        tried: &[usize],
        failures: impl Fn(&Node) -> u32,
    ) -> Option<(usize, &Arc<Node>)> {
        let index = self
            .table
            .choose(place, spread, tried, |index| self.nodes.get(index).map_or(u32::MAX, |n| failures(n)))?;
        self.nodes.get(index).map(|node| (index, node))
    }
}
