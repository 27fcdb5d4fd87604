//! The client side of the membership gRPC service. Every request has a timeout.

use std::error::Error;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use sojourn_base::security::KeyFingerprint;
use sojourn_base::transport::{ExpectedPeerIdentity, PeerChannels};
use sojourn_model::session::ReplicaId;
use sojourn_proto::membership::v1::membership_service_client::MembershipServiceClient;
use sojourn_proto::membership::v1::{Announcement, JoinRequest, MeetRequest, MeetResponse, ProposeRequest};
use sojourn_storage::store::keys::DISK_FORMAT_VERSION;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use super::cluster_record::RecordKeeper;
use super::identity::decode_hex;
use super::{
    ChangeOutcome, ChangeRejection, ClusterState, JoinCandidate, MembershipChange, MembershipError,
    MembershipWatch, disk,
};

/// The gRPC status details that mark an error as coming from a node that is still starting. Such a node
/// cannot report yet whether a cluster exists, so the caller treats it as unreachable.
pub(super) const NODE_STARTING_STATUS_DETAILS: &[u8] = b"starting";

/// Sends requests to the membership service of other nodes.
#[derive(Clone)]
pub(super) struct PeerClients {
    pub(super) grpc_channels: Arc<dyn PeerChannels>,
    pub(super) cluster_id: String,
    /// The fingerprint of this node's cluster key.
    pub(super) key_fingerprint: Option<KeyFingerprint>,
    pub(super) message_bytes_max: usize,
    pub(super) request_timeout: Duration,
    /// This node's view of the membership, or `None` until the node has joined.
    pub(super) membership_watch: Option<MembershipWatch>,
    /// `None` for a caller that is not a running node.
    pub(super) record: Option<Arc<RecordKeeper>>,
}

impl PeerClients {
    pub(super) fn client_for_address(
        &self,
        address: &str,
        expect: ExpectedPeerIdentity,
    ) -> MembershipServiceClient<Channel> {
        MembershipServiceClient::new(self.grpc_channels.channel(address, expect))
            .max_decoding_message_size(self.message_bytes_max)
            .max_encoding_message_size(self.message_bytes_max)
    }

    /// Returns the epoch (version) of this node's membership, which is the index of the last applied Raft log
    /// entry. Returns 0 if the node has not joined yet.
    fn membership_epoch(&self) -> u64 {
        self.membership_watch.as_ref().map_or(0, |view| view.borrow().epoch)
    }

    /// Sends a join request to `address`, and returns the assigned replica ID and the peer's cluster state.
    /// `may_bootstrap` tells the peer that this node will bootstrap the cluster if none exists.
    pub(super) async fn send_join_request(
        &self,
        address: &str,
        candidate: &JoinCandidate,
        may_bootstrap: bool,
    ) -> Result<(ReplicaId, ClusterState), MembershipError> {
        let request = JoinRequest {
            cluster_id: self.cluster_id.clone(),
            name: candidate.name.clone(),
            region: candidate.region.clone(),
            address: candidate.address.clone(),
            weight: candidate.weight,
            zone: candidate.zone.clone(),
            supports_zones: true,
            data_format: DISK_FORMAT_VERSION,
            store_id: decode_hex(&candidate.store_id).unwrap_or_default().into(),
            keeps_weight: candidate.keeps_weight,
            epoch: self.membership_epoch(),
            key_fingerprint: self.key_fingerprint.map(KeyFingerprint::to_bytes).unwrap_or_default().into(),
            founds: may_bootstrap,
            key_file_revision: self.record.as_deref().map_or(0, RecordKeeper::key_file_revision),
        };
        let mut client = self.client_for_address(address, ExpectedPeerIdentity::AnyNode);
        let response = await_response_with_timeout(self.request_timeout, client.join(request)).await;
        let response = response.map_err(|status| error_from_status(address, &status))?;
        let invalid_id = || Status::data_loss("the response has no valid replica ID");
        let replica = u16::try_from(response.replica_id).ok().filter(|id| *id > 0);
        let replica = replica.ok_or_else(|| error_from_status(address, &invalid_id()))?;
        // A new node must have the record before it saves its replica ID. Members get it only from members.
        if let (Some(keeper), Some(record), None) = (&self.record, &response.record, &self.membership_watch) {
            keeper.merge_from_seed(record).await?;
        }
        Ok((ReplicaId(replica), disk::decode_json(&response.state)?))
    }

    /// Sends the node addresses in `announcements` to the node at `address`, which responds with the
    /// addresses that it knows.
    pub(super) async fn exchange_addresses(
        &self,
        address: &str,
        expect: ExpectedPeerIdentity,
        local_replica: ReplicaId,
        announcements: Vec<Announcement>,
    ) -> Result<MeetResponse, MembershipError> {
        let request =
            MeetRequest { replica_id: local_replica.0.into(), announcements, ..MeetRequest::default() };
        self.meet(address, expect, request).await
    }

    /// Requests the newest cluster state that the node at `address` knows.
    pub(super) async fn fetch_state(
        &self,
        address: &str,
        expect: ExpectedPeerIdentity,
        local_replica: ReplicaId,
    ) -> Result<MeetResponse, MembershipError> {
        let request =
            MeetRequest { replica_id: local_replica.0.into(), wants_state: true, ..MeetRequest::default() };
        self.meet(address, expect, request).await
    }

    async fn meet(
        &self,
        address: &str,
        expect: ExpectedPeerIdentity,
        request: MeetRequest,
    ) -> Result<MeetResponse, MembershipError> {
        let request = MeetRequest {
            cluster_id: self.cluster_id.clone(),
            epoch: self.membership_epoch(),
            record: self.record.as_deref().map(RecordKeeper::to_message),
            ..request
        };
        let mut client = self.client_for_address(address, expect.clone());
        match await_response_with_timeout(self.request_timeout, client.meet(request)).await {
            Ok(response) => {
                if let (Some(keeper), Some(view)) = (&self.record, &self.membership_watch) {
                    let view = view.borrow().clone();
                    keeper.merge_from_member(response.record.as_ref(), &view).await?;
                }
                Ok(response)
            }
            Err(status) => {
                // Drop the cached channel. A dead connection can appear to be open long after the peer has
                // restarted.
                if status.code() == Code::DeadlineExceeded {
                    self.grpc_channels.forget(address, &expect);
                }
                Err(error_from_status(address, &status))
            }
        }
    }

    /// Forwards a membership change to the Raft leader at `address`, and returns the outcome.
    pub(super) async fn forward_proposal(
        &self,
        address: &str,
        expect: ExpectedPeerIdentity,
        change: &MembershipChange,
        timeout: Duration,
    ) -> Result<ChangeOutcome, MembershipError> {
        let request = ProposeRequest {
            cluster_id: self.cluster_id.clone(),
            change: disk::encode_json(change)?.into(),
            data_format: DISK_FORMAT_VERSION,
        };
        let mut client = self.client_for_address(address, expect);
        let response =
            await_response_with_timeout(timeout.min(self.request_timeout), client.propose(request)).await;
        let response = response.map_err(|status| error_from_status(address, &status))?;
        Ok(disk::decode_json(&response.outcome)?)
    }
}

/// Fetches the cluster key fingerprint of each node in `addresses`. Nodes that do not report one in time are
/// omitted.
pub async fn fetch_key_fingerprints(
    addresses: impl Iterator<Item = &String>,
    cluster_id: &str,
    grpc_channels: Arc<dyn PeerChannels>,
    request_timeout: Duration,
) -> Vec<(String, KeyFingerprint)> {
    let results = try_fetch_key_fingerprints(addresses, cluster_id, grpc_channels, request_timeout).await;
    results.into_iter().filter_map(|(address, result)| Some((address, result.ok()?))).collect()
}

/// Like [`fetch_key_fingerprints`], but also returns the error of each node that rejects the request.
pub async fn try_fetch_key_fingerprints(
    addresses: impl Iterator<Item = &String>,
    cluster_id: &str,
    grpc_channels: Arc<dyn PeerChannels>,
    request_timeout: Duration,
) -> Vec<(String, Result<KeyFingerprint, MembershipError>)> {
    let cluster_id = cluster_id.to_owned();
    let peers = PeerClients {
        grpc_channels,
        cluster_id,
        key_fingerprint: None,
        message_bytes_max: 4 << 20,
        request_timeout,
        membership_watch: None,
        record: None,
    };
    // Replica ID 0 identifies a caller that is not a member. The peer then returns only its key fingerprint.
    let anonymous = ReplicaId(0);
    let keys = addresses.map(|address| async {
        let result = match peers
            .exchange_addresses(address, ExpectedPeerIdentity::AnyNode, anonymous, Vec::new())
            .await
        {
            Ok(response) => Ok(KeyFingerprint::from_bytes(&response.key_fingerprint)?),
            Err(error @ MembershipError::RefusedByPeer { .. }) => Err(error),
            Err(_) => return None,
        };
        Some((address.clone(), result))
    });
    join_all(keys).await.into_iter().flatten().collect()
}

/// Awaits a gRPC response for at most `timeout`, and returns its message.
pub(super) async fn await_response_with_timeout<T>(
    timeout: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Status> {
    match tokio::time::timeout(timeout, call).await {
        Ok(response) => response.map(Response::into_inner),
        Err(_) => Err(Status::deadline_exceeded("the request timed out")),
    }
}

/// Returns whether a request that failed with `error` may succeed if it is retried, on the same node or on
/// another.
pub(super) fn is_transient_error(error: &MembershipError) -> bool {
    use MembershipError::{NoLeader, Refused, Unreachable};
    matches!(error, NoLeader { .. } | Unreachable { .. } | Refused(ChangeRejection::NotFounded))
}

/// Converts the gRPC status of a failed request to `peer` into a membership error.
fn error_from_status(peer: &str, status: &Status) -> MembershipError {
    if let Ok(refusal) = disk::decode_json::<ChangeRejection>(status.details()) {
        return MembershipError::Refused(refusal);
    }
    let detail = status.message().to_owned();
    // Only local transport errors have a source. A status that the peer sent has none.
    let is_unreachable = status.code() == Code::DeadlineExceeded || status.source().is_some();
    if is_unreachable || status.details() == NODE_STARTING_STATUS_DETAILS {
        return MembershipError::Unreachable { peer: peer.to_owned(), detail };
    }
    match status.code() {
        Code::FailedPrecondition => MembershipError::WrongCluster { detail },
        Code::PermissionDenied | Code::Unauthenticated | Code::InvalidArgument | Code::AlreadyExists => {
            MembershipError::RefusedByPeer { peer: peer.to_owned(), detail }
        }
        _ => MembershipError::NoLeader { detail: format!("{peer}: {detail}") },
    }
}
