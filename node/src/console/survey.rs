//! Collects the status of every node for the console. Nodes are queried only while a viewer is connected.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use sojourn_base::env::Environment;
use sojourn_base::transport::{PeerChannels, PeerExpectation};
use sojourn_membership::{MembershipWatch, Node, NodeState};
use sojourn_model::session::ReplicaId;
use sojourn_proto::cluster::v1::cluster_service_client::ClusterServiceClient;
use sojourn_proto::cluster::v1::{GetStatusRequest, GetStatusResponse};
use tokio::sync::Mutex;
use tonic::service::Routes;

use super::state::ClusterState;

/// How long to wait for a node's status response.
const TIMEOUT: Duration = Duration::from_secs(2);

/// How long a cluster snapshot is cached and shared between viewers.
const SHARED_FOR: Duration = Duration::from_millis(900);

/// Queries all nodes for their status on demand, and caches the result briefly.
pub(super) struct Survey {
    here: Routes,
    own: ReplicaId,
    membership: MembershipWatch,
    channels: Arc<dyn PeerChannels>,
    env: Environment,
    /// The latest snapshot, and the monotonic time at which it was taken.
    last: Mutex<Option<(Duration, Arc<ClusterState>)>>,
}

impl Survey {
    pub(super) fn new(
        here: Routes,
        own: ReplicaId,
        membership: MembershipWatch,
        channels: Arc<dyn PeerChannels>,
        env: Environment,
    ) -> Self {
        Self { here, own, membership, channels, env, last: Mutex::default() }
    }

    /// Returns a snapshot of the cluster. All nodes are queried unless the cached snapshot is still fresh.
    pub(super) async fn state(&self) -> Arc<ClusterState> {
        // Hold the lock while querying, so that concurrent viewers share one round of requests.
        let mut last = self.last.lock().await;
        if let Some((taken, state)) = &*last
            && self.env.clock.monotonic().saturating_sub(*taken) < SHARED_FOR
        {
            return state.clone();
        }
        let membership = self.membership.borrow().clone();
        let nodes = membership.nodes.values().filter(|node| node.state != NodeState::Removed);
        let answers = join_all(nodes.map(async |node| (node, self.ask(node).await))).await;
        let state = Arc::new(ClusterState::new(&membership, self.own, self.env.clock.wall_ms(), answers));
        *last = Some((self.env.clock.monotonic(), state.clone()));
        state
    }

    async fn ask(&self, node: &Node) -> Result<GetStatusResponse, String> {
        let request = GetStatusRequest { include_digests: false };
        let answer = async {
            if node.replica == self.own {
                return ClusterServiceClient::new(self.here.clone()).get_status(request).await;
            }
            let expect = PeerExpectation::Node { name: node.name.clone(), region: node.region.clone() };
            ClusterServiceClient::new(self.channels.channel(&node.address, expect)).get_status(request).await
        };
        match tokio::time::timeout(TIMEOUT, answer).await {
            Ok(Ok(status)) => Ok(status.into_inner()),
            Ok(Err(status)) => Err(status.message().to_owned()),
            Err(_) => Err("timed out".to_owned()),
        }
    }
}
