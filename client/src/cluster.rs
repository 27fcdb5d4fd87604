//! Client methods for the cluster service: node status, membership and the partition layout.

use std::time::Duration;

use sojourn_proto::cluster::v1::cluster_service_client::ClusterServiceClient;
use sojourn_proto::cluster::v1::region_service_client::RegionServiceClient;
use sojourn_proto::cluster::v1::upgrade_service_client::UpgradeServiceClient;
use sojourn_proto::cluster::v1::{
    ChangeNodesResponse, FinalizeUpgradeRequest, FinalizeUpgradeResponse, GetLayoutRequest, GetStatusRequest,
    GetStatusResponse, Layout, ListMembersRequest, ListMembersResponse, NodeChange, NodeChangePlan,
    ServeAloneRequest, ServeAloneResponse, SetLogFilterRequest,
};
use tonic::{Request, Response, Status};

use crate::client::Client;
use crate::error::Error;
use crate::retry::{AttemptError, try_each_node};
use crate::routing::RouteTarget;
use crate::runtime;
use crate::transport::Channel;
use crate::unary::await_with_timeout;

type ClusterRpcClient = ClusterServiceClient<Channel>;

impl Client {
    /// Returns the status of the node at `address` (`host:port`). With `include_digests`, the response
    /// includes a hash of the records in each partition that the node stores. The request is not retried.
    ///
    /// # Errors
    /// Fails if the node is unreachable or does not respond within `request_timeout_ms`.
    pub async fn status(&self, address: &str, include_digests: bool) -> Result<GetStatusResponse, Error> {
        let mut node = self.inner.cluster_client_for_address(address);
        self.await_with_request_timeout(node.get_status(GetStatusRequest { include_digests })).await
    }

    /// Changes the log filter of the node at `address` until it restarts, and returns the filter now in
    /// effect. An empty filter restores the configured one.
    ///
    /// # Errors
    /// Fails if the filter is malformed or the node is unreachable.
    pub async fn set_log_filter(&self, address: &str, filter: &str) -> Result<String, Error> {
        let mut node = self.inner.cluster_client_for_address(address);
        let request = SetLogFilterRequest { log_filter: filter.to_owned() };
        Ok(self.await_with_request_timeout(node.set_log_filter(request)).await?.log_filter)
    }

    /// Lets the node at `address` serve without a majority of its region, until a majority is in sync again.
    /// Call this only if the region's other nodes are down. If they are serving, it causes split brain.
    ///
    /// # Errors
    /// Fails if the node is unreachable. The reason `NODE_CHANGE_REFUSED` means that a majority is in sync.
    pub async fn serve_alone(&self, address: &str) -> Result<ServeAloneResponse, Error> {
        let mut node = RegionServiceClient::new(self.inner.channel_for_address(address));
        self.await_with_request_timeout(node.serve_alone(ServeAloneRequest {})).await
    }

    /// Finalizes an upgrade through the node at `address`. Afterward, no node can return to the previous release.
    ///
    /// # Errors
    /// The reason `NODE_CHANGE_REFUSED` means that a member is unreachable or not upgraded, and that nothing has
    /// changed. After any other error, the nodes may still finish. It is safe to retry.
    pub async fn finalize_upgrade(&self, address: &str) -> Result<FinalizeUpgradeResponse, Error> {
        let mut node = UpgradeServiceClient::new(self.inner.channel_for_address(address));
        self.await_with_request_timeout(node.finalize_upgrade(FinalizeUpgradeRequest {})).await
    }

    /// Lists the cluster's nodes, as known to the node that responds.
    ///
    /// # Errors
    /// Fails if no node responds within `request_timeout_ms`.
    pub async fn members(&self) -> Result<ListMembersResponse, Error> {
        let rpc = |channel, request| async move {
            self.inner.cluster_client_from_channel(channel).list_members(request).await
        };
        self.send_unary_read(RouteTarget::AnyNode, ListMembersRequest {}, rpc).await
    }

    /// Returns the assignment of partitions to nodes, as known to the node that responds.
    ///
    /// # Errors
    /// Fails if no node responds within `request_timeout_ms`.
    pub async fn layout(&self) -> Result<Layout, Error> {
        let rpc = |channel, request| async move {
            self.inner.cluster_client_from_channel(channel).get_layout(request).await
        };
        self.send_unary_read(RouteTarget::AnyNode, GetLayoutRequest {}, rpc).await
    }

    /// Previews a membership change without applying it. The plan shows which partitions would move and which
    /// would be lost.
    ///
    /// # Errors
    /// Fails if no node is reachable, or if the change is invalid or not allowed.
    pub async fn plan_node_change(&self, change: &NodeChange) -> Result<NodeChangePlan, Error> {
        let rpc = |mut node: ClusterRpcClient, request| async move { node.plan_node_change(request).await };
        self.send_membership_change_request(change, rpc).await
    }

    /// Changes the membership: drains nodes, returns them to service, changes their weights or removes them.
    /// Repeating a change that is already applied is not an error. Follow the resulting partition moves with
    /// [`Client::layout`].
    ///
    /// # Errors
    /// Fails like [`Client::plan_node_change`]. The reason `NO_MAJORITY` means that too few Raft voters are
    /// reachable. The change may still be applied in that case, so retry it.
    pub async fn change_nodes(&self, change: &NodeChange) -> Result<ChangeNodesResponse, Error> {
        let rpc = |mut node: ClusterRpcClient, request| async move { node.change_nodes(request).await };
        self.send_membership_change_request(change, rpc).await
    }

    /// Sends a request that plans or applies a membership change. Tries each node in turn, until one succeeds
    /// or returns an error that is not retryable.
    async fn send_membership_change_request<T, F>(
        &self,
        change: &NodeChange,
        rpc: impl Fn(ClusterRpcClient, Request<NodeChange>) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<Response<T>, Status>> + Send,
    {
        let deadline = self.request_settings(None, true).deadline;
        let send = |node| {
            // Use only half of the remaining time, so that there is time left to try the next node.
            let timeout = deadline.saturating_duration_since(runtime::now()) / 2;
            let mut message = Request::new(change.clone());
            message.set_timeout(timeout);
            let response = await_with_timeout(timeout, rpc(node, message));
            // Membership changes are idempotent, so classify errors as for a read. An unknown outcome would
            // otherwise outrank a node's report that it lacks a Raft majority.
            async {
                response
                    .await
                    .map(Response::into_inner)
                    .map_err(AttemptError::classify_idempotent_request_error)
            }
        };
        try_each_node(self.inner.cluster_service_clients(), Some(deadline), send).await
    }

    /// Waits up to `request_timeout_ms` for the response to a unary request.
    pub(crate) async fn await_with_request_timeout<T>(
        &self,
        response: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, Error> {
        let timeout = Duration::from_millis(self.inner.config.request_timeout_ms.into());
        await_with_timeout(timeout, response).await.map(Response::into_inner)
    }
}
