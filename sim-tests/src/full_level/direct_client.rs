//! Sends RPCs to one specific node, bypassing the client library. The RPCs authenticate with that node's own
//! certificate.

use std::sync::Arc;
use std::time::Duration;

use sojourn_node::env::{Environment, SharedRng};
use sojourn_node::membership::{ChangeOutcome, MembershipChange};
use sojourn_node::security::NodeTls;
use sojourn_node::transport::{ExpectedPeerIdentity, PeerAddressOverrides, PeerChannels, TlsChannels};
use sojourn_proto::cluster::v1::cluster_service_client::ClusterServiceClient;
use sojourn_proto::cluster::v1::{
    GetStatusRequest, GetStatusResponse, ListMembersRequest, ListMembersResponse,
};
use sojourn_proto::membership::v1::ProposeRequest;
use sojourn_proto::membership::v1::membership_service_client::MembershipServiceClient;
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;
use sojourn_proto::token::v1::IntrospectRequest;
use sojourn_proto::token::v1::token_service_client::TokenServiceClient;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use super::certificates::CLUSTER_ID;
use super::config::node_address;
use super::content::NAMESPACE;
use super::node::SimNode;
use crate::env::{DiskLatencyModel, HostFreezer, SimNetwork, SimTaskSpawner};
use crate::internal::plan::LatencyRange;
use crate::internal::record::RunEvent;

/// The timeout of each RPC.
const RPC_TIMEOUT: Duration = Duration::from_millis(1_500);

/// A gRPC client for one specific node, used to observe the node, propose membership changes and retry
/// writes.
pub(super) struct SingleNodeClient {
    channels: TlsChannels,
    address: String,
    expected_peer: ExpectedPeerIdentity,
}

impl SingleNodeClient {
    /// Creates a client that connects from `host` to `node`.
    pub(super) fn new(host: &str, node: &SimNode) -> Result<Self, String> {
        let env = Environment {
            clock: node.clock.clone(),
            rng: SharedRng::from_seed(node.rng_seed),
            network: Arc::new(SimNetwork {
                fault_layer: node.fault_layer.clone(),
                local_host_name: host.to_owned(),
                simulates_service_discovery: true,
            }),
            spawn: Arc::new(SimTaskSpawner {
                freezer: Arc::new(HostFreezer::default()),
                disk_latency: DiskLatencyModel::new(LatencyRange { latency_us_min: 0, latency_us_max: 0 }, 0),
            }),
        };
        let config = &node.config;
        let tls = NodeTls::load(&config.tls, CLUSTER_ID, &config.node.identity(), env.clock.clone());
        let tls = tls.map_err(|error| error.to_string())?;
        let channels = TlsChannels::new(env, tls, config.transport.clone(), PeerAddressOverrides::new());
        let expected_peer =
            ExpectedPeerIdentity::Node { name: config.node.name.clone(), region: config.node.region.clone() };
        Ok(Self { channels, address: node_address(&node.name), expected_peer })
    }

    pub(super) fn channel(&self) -> Channel {
        self.channels.channel(&self.address, self.expected_peer.clone())
    }

    pub(super) async fn get_status(&self) -> Result<GetStatusResponse, Status> {
        let mut client = ClusterServiceClient::new(self.channel());
        with_timeout(client.get_status(GetStatusRequest { include_digests: true })).await
    }

    pub(super) async fn list_members(&self) -> Result<ListMembersResponse, Status> {
        with_timeout(ClusterServiceClient::new(self.channel()).list_members(ListMembersRequest {})).await
    }

    pub(super) async fn get_session(&self, namespace: &str, id: &str) -> Result<pb::GetResponse, Status> {
        let namespace = namespace.to_owned();
        let session_id = id.to_owned();
        let request = pb::GetRequest { namespace, session_id, options: None };
        with_timeout(SessionServiceClient::new(self.channel()).get(request)).await
    }

    pub(super) async fn create_session(&self, namespace: &str) -> Result<pb::CreateResponse, Status> {
        let request = pb::CreateRequest { namespace: namespace.to_owned(), ..Default::default() };
        with_timeout(SessionServiceClient::new(self.channel()).create(request)).await
    }

    pub(super) async fn update_session(
        &self,
        request: pb::UpdateRequest,
    ) -> Result<pb::UpdateResponse, Status> {
        with_timeout(SessionServiceClient::new(self.channel()).update(request)).await
    }

    /// Asks `node`, to which this client connects, whether an access token is active, and records the verdict.
    pub(super) async fn introspect(
        &self,
        node: &SimNode,
        (issued_by, access_token): (usize, String),
    ) -> Result<(), Status> {
        let asked_at_us = node.recorder.now_us();
        let request = IntrospectRequest { namespace: NAMESPACE.to_owned(), access_token };
        let is_active =
            with_timeout(TokenServiceClient::new(self.channel()).introspect(request)).await?.active;
        node.recorder.record(RunEvent::TokenIntrospected {
            node: node.id,
            issued_by,
            is_active,
            asked_at_us,
        });
        Ok(())
    }

    /// Proposes a membership change. Only the Raft leader accepts the proposal.
    pub(super) async fn propose_membership_change(
        &self,
        change: &MembershipChange,
    ) -> Result<ChangeOutcome, Status> {
        let malformed = |error: serde_json::Error| Status::internal(error.to_string());
        let change = serde_json::to_vec(change).map_err(malformed)?.into();
        let request = ProposeRequest {
            data_format: sojourn_node::store::keys::DISK_FORMAT_VERSION,
            cluster_id: CLUSTER_ID.to_owned(),
            change,
        };
        let response = with_timeout(MembershipServiceClient::new(self.channel()).propose(request)).await?;
        serde_json::from_slice(&response.outcome).map_err(malformed)
    }
}

async fn with_timeout<T>(rpc: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, Status> {
    let timed_out = |_| Err(Status::new(Code::DeadlineExceeded, "no answer in time"));
    tokio::time::timeout(RPC_TIMEOUT, rpc).await.unwrap_or_else(timed_out).map(Response::into_inner)
}
