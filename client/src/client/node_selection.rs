//! Selects the nodes that serve change feed and export requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use sojourn_proto::export::v1::export_service_client::ExportServiceClient;
use sojourn_proto::feed::v1::feed_service_client::FeedServiceClient;
use tonic::Status;

use super::ClientInner;
use super::node::NodeConnectionPool;
use crate::error::Error;
use crate::routing::{RouteTarget, RoutingTable};
use crate::runtime;
use crate::transport::Channel;
use crate::unary::await_with_timeout;

/// The key prefix of the records that store namespace policies and principals (users). Every node stores
/// these records. No session key starts with this prefix.
const POLICY_AND_PRINCIPAL_KEY_PREFIX: [u8; 2] = [0xff; 2];

impl ClientInner {
    /// Returns the numbers of all partitions that store sessions. This excludes the global partition, which
    /// stores policies and principals.
    pub(crate) fn partitions_that_store_sessions(&self) -> BTreeSet<u32> {
        (0..self.routes().table.partition_count()).collect()
    }

    /// Returns the partition that stores the session that `target` identifies. Returns `None` for
    /// `RouteTarget::AnyNode`.
    pub(crate) fn partition_for_target(&self, target: RouteTarget) -> Option<u32> {
        self.routes().table.partition_for_target(target)
    }

    /// Returns the index of the node to stream a partition's change feed from.
    ///
    /// Chooses the first healthy replica that is not in `failed_nodes`, preferring the client's region. If
    /// there is none, picks one of the partition's replicas in round-robin order.
    pub(crate) fn choose_feed_node(
        &self,
        partition: u32,
        failed_nodes: &BTreeMap<String, u32>,
    ) -> Option<usize> {
        let routes = self.routes();
        let is_usable = |index: &usize| {
            routes.node_pools.get(*index).is_some_and(|node| {
                !failed_nodes.contains_key(&node_label(node))
                    && node.health.is_out_of_cooldown(|| self.uptime())
            })
        };
        let replicas = replica_node_indexes(&routes.table, partition);
        let fallback = self.next_round_robin_offset().checked_rem(replicas.len())?;
        replicas.iter().copied().find(is_usable).or_else(|| replicas.get(fallback).copied())
    }

    /// Returns the `region/name` label and a change feed client for the node at `index` in the routing table.
    pub(crate) fn change_feed_client_for_node(
        &self,
        index: usize,
    ) -> Option<(String, FeedServiceClient<Channel>)> {
        let routes = self.routes();
        let node = routes.node_pools.get(index)?;
        let client = FeedServiceClient::new(node.unary_channel()?);
        let client = client.max_decoding_message_size(self.config.message_bytes_max);
        Some((node_label(node), client))
    }

    /// Returns the number of partitions that store sessions.
    ///
    /// Partition IDs start at 0, so this number is also the ID of the one extra partition, which stores
    /// policies and principals.
    pub(crate) fn session_partition_count(&self) -> u32 {
        self.routes().table.partition_count()
    }

    /// Returns the partition that stores a record, given the first two bytes of the record's key.
    pub(crate) fn partition_for_key_prefix(&self, prefix: [u8; 2]) -> u32 {
        let target = RouteTarget::SessionKeyPrefix(u16::from_be_bytes(prefix));
        let partition =
            self.partition_for_target(target).filter(|_| prefix != POLICY_AND_PRINCIPAL_KEY_PREFIX);
        partition.unwrap_or_else(|| self.session_partition_count())
    }

    /// Returns the replicas of `partition` for an export or import request. `attempt` counts from 1, and each further
    /// attempt starts at the next replica.
    pub(crate) fn export_replicas(&self, partition: u32, attempt: u32) -> ExportReplicas {
        let routes = self.routes();
        let indexes = replica_node_indexes(&routes.table, partition).into_iter();
        let mut nodes: Vec<_> = indexes.filter_map(|index| routes.node_pools.get(index).cloned()).collect();
        self.sort_by_preference(&mut nodes);
        let skipped = (attempt.saturating_sub(1) as usize).checked_rem(nodes.len()).unwrap_or_default();
        nodes.rotate_left(skipped);
        ExportReplicas(nodes)
    }
}

/// The node that gets an export or import request, followed by those that could replace it.
pub(crate) struct ExportReplicas(Vec<Arc<NodeConnectionPool>>);

impl ExportReplicas {
    /// Returns `None` if the partition has no replica.
    pub(crate) fn service_client(&self, client: &ClientInner) -> Option<ExportServiceClient<Channel>> {
        let node = ExportServiceClient::new(self.0.first()?.unary_channel()?);
        Some(node.max_decoding_message_size(client.config.message_bytes_max))
    }

    /// Awaits a response until `timeout`, or until only another replica responds to a probe. Later requests then avoid
    /// the silent node, which would otherwise delay each of its partitions.
    pub(crate) async fn await_response<T>(
        &self,
        client: &ClientInner,
        timeout: Duration,
        response: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Error> {
        tokio::select! {
            biased;
            outcome = await_with_timeout(timeout, response) => outcome,
            index = client.wait_until_overtaken(&self.0, runtime::now() + timeout), if self.0.len() > 1 => {
                self.0.iter().take(index).for_each(|silent| silent.health.record_failure(client.uptime(), 0));
                Err(Error::DeadlineExceeded)
            }
        }
    }
}

/// Returns the indexes of the nodes that store `partition`. For the global partition, which contains policies
/// and principals, that is every node.
fn replica_node_indexes(table: &RoutingTable, partition: u32) -> Vec<usize> {
    if partition >= table.partition_count() {
        return table.nodes_by_preference(RouteTarget::AnyNode, 0).collect();
    }
    table.partition_replicas(partition).collect()
}

/// Returns the label `region/name`, which identifies a node. The region is included because a name is unique
/// only within its region.
fn node_label(node: &NodeConnectionPool) -> String {
    format!("{}/{}", node.identity.region, node.identity.name)
}
