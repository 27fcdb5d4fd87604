//! What all nodes say of themselves, asked for while somebody looks.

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

/// How long a node may take to answer.
const TIMEOUT: Duration = Duration::from_secs(2);

/// All who look share an answer that is no older than this.
const SHARED_FOR: Duration = Duration::from_millis(900);

/// See the module.
pub(super) struct Survey {
    here: Routes,
    own: ReplicaId,
    membership: MembershipWatch,
    channels: Arc<dyn PeerChannels>,
    env: Environment,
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

    /// The cluster as it is now.
    pub(super) async fn state(&self) -> Arc<ClusterState> {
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
