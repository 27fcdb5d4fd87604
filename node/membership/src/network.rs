//! Sends Raft requests to other nodes over gRPC.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::error::{InstallSnapshotError, RPCError, RaftError, RemoteError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use sojourn_model::session::ReplicaId;
use sojourn_proto::membership::v1::RaftRequest;
use tonic::Status;

use super::peers::{PeerClients, await_response_with_timeout};
use super::publish::FatalErrorSender;
use super::raft_types::{RaftPeer, TypeConfig, to_replica_id};
use super::{ChangeRejection, MembershipError, MembershipWatch, disk};

/// Creates a [`RaftClient`] for each Raft member.
#[derive(Clone)]
pub(super) struct RaftClientFactory {
    pub(super) peer_clients: PeerClients,
    pub(super) membership_watch: MembershipWatch,
    pub(super) local_replica_id: ReplicaId,
    /// The `host:port` address at which other nodes can reach this node.
    pub(super) advertised_address: String,
    pub(super) retry_delay: Duration,
    pub(super) fatal_error_sender: Arc<FatalErrorSender>,
}

/// A client that sends Raft requests to one other member, called the target.
pub(super) struct RaftClient {
    factory: RaftClientFactory,
    target_raft_id: u64,
    /// The address and identity that the destination node had when it was added to Raft. They are a fallback,
    /// in case this node's current membership does not list the destination.
    fallback_target_peer: RaftPeer,
}

#[derive(Clone, Copy)]
enum RaftMethod {
    AppendEntries,
    Vote,
    InstallSnapshot,
}

impl RaftNetworkFactory<TypeConfig> for RaftClientFactory {
    type Network = RaftClient;

    async fn new_client(&mut self, target_raft_id: u64, node: &RaftPeer) -> RaftClient {
        RaftClient { factory: self.clone(), target_raft_id, fallback_target_peer: node.clone() }
    }
}

type RaftRpcError<E> = RPCError<u64, RaftPeer, RaftError<u64, E>>;

impl RaftClient {
    /// Returns the current address and identity of the node that this client sends requests to.
    fn current_destination_peer(&self) -> RaftPeer {
        let view = self.factory.membership_watch.borrow();
        let node = view.nodes.get(&to_replica_id(self.target_raft_id));
        node.map_or_else(|| self.fallback_target_peer.clone(), RaftPeer::from_node)
    }

    /// Encodes and sends a Raft request, and decodes the response. An error from the peer's Raft instance is
    /// returned as a remote error. Any other failure is reported to openraft as an unreachable peer.
    async fn send_request<Reply, E>(
        &self,
        method: RaftMethod,
        request: &impl Serialize,
        option: &RPCOption,
    ) -> Result<Reply, RaftRpcError<E>>
    where
        Reply: DeserializeOwned,
        E: std::error::Error + DeserializeOwned,
    {
        let unreachable = |error: &RaftRequestError| RPCError::Unreachable(Unreachable::new(error));
        let payload =
            disk::encode_json(request).map_err(|error| unreachable(&RaftRequestError(error.to_string())))?;
        let response = self.send_payload(method, payload, option.hard_ttl()).await;
        let response = response.map_err(|status| {
            self.factory.stop_if_removed(&status);
            self.stop_if_revoked(&status);
            unreachable(&RaftRequestError(status.message().to_owned()))
        })?;
        let response: Result<Reply, RaftError<u64, E>> = disk::decode_json(&response)
            .map_err(|error| unreachable(&RaftRequestError(error.to_string())))?;
        response.map_err(|error| RPCError::RemoteError(RemoteError::new(self.target_raft_id, error)))
    }

    fn stop_if_revoked(&self, status: &Status) {
        let peer = self.current_destination_peer().address;
        let error = MembershipError::RefusedByPeer { peer, detail: status.message().to_owned() };
        if error.is_own_certificate_revoked() {
            self.factory.fatal_error_sender.send_replace(Some(error));
        }
    }

    async fn send_payload(
        &self,
        method: RaftMethod,
        payload: Vec<u8>,
        timeout: Duration,
    ) -> Result<Bytes, Status> {
        let peer = self.current_destination_peer();
        let mut client =
            self.factory.peer_clients.client_for_address(&peer.address, peer.expected_identity());
        let request = RaftRequest {
            cluster_id: self.factory.peer_clients.cluster_id.clone(),
            replica_id: u32::from(self.factory.local_replica_id.0),
            to_replica_id: u32::from(to_replica_id(self.target_raft_id).0),
            epoch: self.factory.membership_watch.borrow().epoch,
            address: self.factory.advertised_address.clone(),
            payload: payload.into(),
        };
        let response = match method {
            RaftMethod::AppendEntries => {
                await_response_with_timeout(timeout, client.append_entries(request)).await
            }
            RaftMethod::Vote => await_response_with_timeout(timeout, client.vote(request)).await,
            RaftMethod::InstallSnapshot => {
                await_response_with_timeout(timeout, client.install_snapshot(request)).await
            }
        };
        response.map(|response| response.payload)
    }
}

impl RaftClientFactory {
    /// Stops this node if a peer's error response says that this node was removed from the cluster.
    ///
    /// Removal is permanent, so a report from any member can be trusted. This is the only way for a former
    /// leader to learn that it was removed during a network partition.
    fn stop_if_removed(&self, status: &Status) {
        if let Ok(ChangeRejection::Removed { replica }) = disk::decode_json(status.details())
            && replica == self.local_replica_id
        {
            self.fatal_error_sender.send_replace(Some(MembershipError::Removed { replica }));
        }
    }
}

/// The error message of a Raft request that could not be completed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct RaftRequestError(String);

impl RaftNetwork<TypeConfig> for RaftClient {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, RaftRpcError<openraft::error::Infallible>> {
        self.send_request(RaftMethod::AppendEntries, &request, &option).await
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, RaftRpcError<InstallSnapshotError>> {
        self.send_request(RaftMethod::InstallSnapshot, &request, &option).await
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        option: RPCOption,
    ) -> Result<VoteResponse<u64>, RaftRpcError<openraft::error::Infallible>> {
        self.send_request(RaftMethod::Vote, &request, &option).await
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(self.factory.retry_delay))
    }
}
