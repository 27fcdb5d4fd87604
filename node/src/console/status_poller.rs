//! Collects the status of every node for the console. Nodes are queried only while a viewer is connected.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use sojourn_base::env::Environment;
use sojourn_base::transport::{ExpectedPeerIdentity, PeerChannels};
use sojourn_membership::{MembershipWatch, Node, NodeState};
use sojourn_model::session::ReplicaId;
use sojourn_proto::cluster::v1::cluster_service_client::ClusterServiceClient;
use sojourn_proto::cluster::v1::{GetStatusRequest, GetStatusResponse};
use tokio::sync::Mutex;
use tonic::service::Routes;

use super::state::ClusterState;

/// How long to wait for a node's status response.
const NODE_STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a snapshot of the cluster's status is cached, so that all console viewers share it.
const CLUSTER_STATE_CACHE_TTL: Duration = Duration::from_millis(900);

/// Queries all nodes for their status on demand, and caches the result briefly.
pub(super) struct StatusPoller {
    local_grpc_services: Routes,
    local_replica_id: ReplicaId,
    membership: MembershipWatch,
    peer_channels: Arc<dyn PeerChannels>,
    env: Environment,
    /// The most recently fetched cluster state, with the monotonic clock time at which it was fetched.
    cached_cluster_state: Mutex<Option<(Duration, Arc<ClusterState>)>>,
}

impl StatusPoller {
    pub(super) fn new(
        local_grpc_services: Routes,
        local_replica_id: ReplicaId,
        membership: MembershipWatch,
        peer_channels: Arc<dyn PeerChannels>,
        env: Environment,
    ) -> Self {
        Self {
            local_grpc_services,
            local_replica_id,
            membership,
            peer_channels,
            env,
            cached_cluster_state: Mutex::default(),
        }
    }

    /// Returns a snapshot of the cluster. All nodes are queried unless the cached snapshot is still fresh.
    pub(super) async fn cluster_state(&self) -> Arc<ClusterState> {
        // Hold the lock while querying, so that concurrent viewers share one round of requests.
        let mut cached = self.cached_cluster_state.lock().await;
        if let Some((taken_at, state)) = &*cached
            && self.env.clock.monotonic().saturating_sub(*taken_at) < CLUSTER_STATE_CACHE_TTL
        {
            return state.clone();
        }
        let membership = self.membership.borrow().clone();
        let nodes = membership.nodes.values().filter(|node| node.state != NodeState::Removed);
        let statuses = join_all(nodes.map(async |node| (node, self.fetch_node_status(node).await))).await;
        let state = Arc::new(ClusterState::new(
            &membership,
            self.local_replica_id,
            self.env.clock.wall_ms(),
            statuses,
        ));
        *cached = Some((self.env.clock.monotonic(), state.clone()));
        state
    }

    async fn fetch_node_status(&self, node: &Node) -> Result<GetStatusResponse, String> {
        let request = GetStatusRequest { include_digests: false };
        let response = async {
            if node.replica == self.local_replica_id {
                return ClusterServiceClient::new(self.local_grpc_services.clone()).get_status(request).await;
            }
            let expect = ExpectedPeerIdentity::Node { name: node.name.clone(), region: node.region.clone() };
            ClusterServiceClient::new(self.peer_channels.channel(&node.address, expect))
                .get_status(request)
                .await
        };
        match tokio::time::timeout(NODE_STATUS_TIMEOUT, response).await {
            Ok(Ok(status)) => Ok(status.into_inner()),
            Ok(Err(status)) => Err(status.message().to_owned()),
            Err(_) => Err("timed out".to_owned()),
        }
    }
}
