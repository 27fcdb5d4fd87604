//! Selects the nodes that serve change feed, explain and export requests.

use std::collections::{BTreeMap, BTreeSet};

use sojourn_proto::export::v1::export_service_client::ExportServiceClient;
use sojourn_proto::feed::v1::explain_service_client::ExplainServiceClient;
use sojourn_proto::feed::v1::feed_service_client::FeedServiceClient;
use tonic::transport::Channel;

use super::ClientInner;
use super::node::NodePool;
use crate::routing::{RouteTarget, RoutingTable};

/// The key prefix of the global partition. No session key starts with it.
const GLOBAL_KEY_PREFIX: [u8; 2] = [0xff; 2];

impl ClientInner {
    /// Returns the numbers of all session partitions, without the global partition.
    pub(crate) fn session_partitions(&self) -> BTreeSet<u32> {
        (0..self.routes().table.partition_count()).collect()
    }

    /// Returns the partition that `target` maps to, or `None` if the target is any node.
    pub(crate) fn partition_of(&self, target: RouteTarget) -> Option<u32> {
        self.routes().table.partition_of(target)
    }

    /// Returns the index of the node to stream a partition's change feed from.
    ///
    /// Chooses the first healthy replica that is not in `failed_nodes`, preferring the client's region. If
    /// there is none, rotates through all replicas.
    pub(crate) fn choose_feed_node(
        &self,
        partition: u32,
        failed_nodes: &BTreeMap<String, u32>,
    ) -> Option<usize> {
        let routes = self.routes();
        let is_usable = |index: &usize| {
            routes.nodes.get(*index).is_some_and(|node| {
                !failed_nodes.contains_key(&node_label(node)) && node.health.is_usable(|| self.uptime())
            })
        };
        let holders = replica_nodes(&routes.table, partition);
        let fallback = self.next_round_robin_offset().checked_rem(holders.len())?;
        holders.iter().copied().find(is_usable).or_else(|| holders.get(fallback).copied())
    }

    /// Returns the label and a feed service client for the node with this index.
    pub(crate) fn feed_client_at(&self, index: usize) -> Option<(String, FeedServiceClient<Channel>)> {
        let routes = self.routes();
        let node = routes.nodes.get(index)?;
        let client = FeedServiceClient::new(node.channel()?);
        let client = client.max_decoding_message_size(self.config.message_bytes_max);
        Some((node_label(node), client))
    }

    /// Returns the number of session partitions. This is also the partition number of the global partition.
    pub(crate) fn partition_count(&self) -> u32 {
        self.routes().table.partition_count()
    }

    /// Returns the partition of a record key that starts with `prefix`.
    pub(crate) fn partition_of_key_prefix(&self, prefix: [u8; 2]) -> u32 {
        let target = RouteTarget::KeyPrefix(u16::from_be_bytes(prefix));
        let partition = self.partition_of(target).filter(|_| prefix != GLOBAL_KEY_PREFIX);
        partition.unwrap_or_else(|| self.partition_count())
    }

    /// Returns an export service client for a replica of `partition`. Successive attempts, counted from 1,
    /// rotate through the replicas.
    pub(crate) fn export_client(&self, partition: u32, attempt: u32) -> Option<ExportServiceClient<Channel>> {
        let routes = self.routes();
        let holders = replica_nodes(&routes.table, partition);
        let position = usize::try_from(attempt.checked_sub(1)?).ok()?.checked_rem(holders.len())?;
        let channel = routes.nodes.get(*holders.get(position)?)?.channel()?;
        let bytes_max = self.config.message_bytes_max;
        Some(ExportServiceClient::new(channel).max_decoding_message_size(bytes_max))
    }

    /// Returns an explain service client for each node, in order of preference for `target`.
    pub(crate) fn explain_clients(&self, target: RouteTarget) -> Vec<ExplainServiceClient<Channel>> {
        let bytes_max = self.config.message_bytes_max;
        let client = |channel| ExplainServiceClient::new(channel).max_decoding_message_size(bytes_max);
        self.channels_by_preference(target).into_iter().map(client).collect()
    }
}

/// Returns the indexes of the nodes that store a partition. Every node stores the global partition.
fn replica_nodes(table: &RoutingTable, partition: u32) -> Vec<usize> {
    if partition >= table.partition_count() {
        return table.nodes_by_preference(RouteTarget::AnyNode, 0).collect();
    }
    table.partition_replicas(partition).collect()
}

/// Returns `region/name`, which identifies a node. The name alone is unique only within a region.
fn node_label(node: &NodePool) -> String {
    format!("{}/{}", node.identity.region, node.identity.name)
}
