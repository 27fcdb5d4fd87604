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

use super::peers::{Peers, within};
use super::publish::Verdict;
use super::raft_types::{RaftPeer, TypeConfig, replica_of};
use super::{MembershipError, MembershipWatch, Refusal, disk};

/// Creates a [`RaftClient`] for each Raft member.
#[derive(Clone)]
pub(super) struct Network {
    pub(super) peers: Peers,
    pub(super) view: MembershipWatch,
    pub(super) replica: ReplicaId,
    /// The address that this node advertises.
    pub(super) address: String,
    pub(super) retry_pause: Duration,
    pub(super) verdict: Arc<Verdict>,
}

/// Sends Raft requests to one member.
pub(super) struct Link {
    network: Network,
    target: u64,
    /// The target's address and identity when it was added to Raft. Used only if the membership view does not
    /// list the target.
    added_as: RaftPeer,
}

#[derive(Clone, Copy)]
enum Call {
    AppendEntries,
    Vote,
    InstallSnapshot,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: u64, node: &RaftPeer) -> Link {
        Link { network: self.clone(), target, added_as: node.clone() }
    }
}

type CallError<E> = RPCError<u64, RaftPeer, RaftError<u64, E>>;

impl Link {
    /// Returns the target's current address and identity.
    fn peer(&self) -> RaftPeer {
        let view = self.network.view.borrow();
        let node = view.nodes.get(&replica_of(self.target));
        node.map_or_else(|| self.added_as.clone(), RaftPeer::of)
    }

    /// Encodes and sends a Raft request, and decodes the response. Every failure other than a remote Raft
    /// error is reported as an unreachable peer.
    async fn call<Answer, E>(
        &self,
        call: Call,
        request: &impl Serialize,
        option: &RPCOption,
    ) -> Result<Answer, CallError<E>>
    where
        Answer: DeserializeOwned,
        E: std::error::Error + DeserializeOwned,
    {
        let unreachable = |error: &Failed| RPCError::Unreachable(Unreachable::new(error));
        let payload = disk::encode(request).map_err(|error| unreachable(&Failed(error.to_string())))?;
        let answer = self.send(call, payload, option.hard_ttl()).await;
        let answer = answer.map_err(|status| {
            self.network.heed(&status);
            unreachable(&Failed(status.message().to_owned()))
        })?;
        let answer: Result<Answer, RaftError<u64, E>> =
            disk::decode(&answer).map_err(|error| unreachable(&Failed(error.to_string())))?;
        answer.map_err(|error| RPCError::RemoteError(RemoteError::new(self.target, error)))
    }

    async fn send(&self, call: Call, payload: Vec<u8>, timeout: Duration) -> Result<Bytes, Status> {
        let peer = self.peer();
        let mut client = self.network.peers.client(&peer.address, peer.expectation());
        let request = RaftRequest {
            cluster_id: self.network.peers.cluster_id.clone(),
            replica_id: u32::from(self.network.replica.0),
            to_replica_id: u32::from(replica_of(self.target).0),
            epoch: self.network.view.borrow().epoch,
            address: self.network.address.clone(),
            payload: payload.into(),
        };
        let answer = match call {
            Call::AppendEntries => within(timeout, client.append_entries(request)).await,
            Call::Vote => within(timeout, client.vote(request)).await,
            Call::InstallSnapshot => within(timeout, client.install_snapshot(request)).await,
        };
        answer.map(|answer| answer.payload)
    }
}

impl Network {
    /// Stops this node if a peer's error response says that this node was removed.
    ///
    /// Removal is permanent, so a report from any member can be trusted. A leader that was removed while it
    /// was partitioned from the majority has no other way to find out.
    fn heed(&self, status: &Status) {
        if let Ok(Refusal::Removed { replica }) = disk::decode(status.details())
            && replica == self.replica
        {
            self.verdict.send_replace(Some(MembershipError::Removed { replica }));
        }
    }
}

/// The error message of a Raft request that could not be completed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Failed(String);

impl RaftNetwork<TypeConfig> for Link {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, CallError<openraft::error::Infallible>> {
        self.call(Call::AppendEntries, &request, &option).await
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, CallError<InstallSnapshotError>> {
        self.call(Call::InstallSnapshot, &request, &option).await
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        option: RPCOption,
    ) -> Result<VoteResponse<u64>, CallError<openraft::error::Infallible>> {
        self.call(Call::Vote, &request, &option).await
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(self.network.retry_pause))
    }
}
