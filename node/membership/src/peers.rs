//! Calls to other nodes, each with a deadline.

use std::error::Error;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use sojourn_base::security::KeyFingerprint;
use sojourn_base::transport::{PeerChannels, PeerExpectation};
use sojourn_model::session::ReplicaId;
use sojourn_proto::membership::v1::membership_service_client::MembershipServiceClient;
use sojourn_proto::membership::v1::{Announcement, JoinRequest, MeetRequest, MeetResponse, ProposeRequest};
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use super::founding::STARTING;
use super::identity::from_hexadecimal;
use super::{
    Candidate, Change, ChangeOutcome, ClusterState, MembershipError, MembershipWatch, Refusal, disk,
};

/// Opens clients of other nodes' membership service.
#[derive(Clone)]
pub(super) struct Peers {
    pub(super) channels: Arc<dyn PeerChannels>,
    pub(super) cluster_id: String,
    /// Of this node's cluster key.
    pub(super) key: Option<KeyFingerprint>,
    pub(super) message_bytes_max: usize,
    pub(super) call_timeout: Duration,
    /// What this node knows of the cluster, once it does.
    pub(super) view: Option<MembershipWatch>,
}

impl Peers {
    pub(super) fn client(&self, address: &str, expect: PeerExpectation) -> MembershipServiceClient<Channel> {
        MembershipServiceClient::new(self.channels.channel(address, expect))
            .max_decoding_message_size(self.message_bytes_max)
            .max_encoding_message_size(self.message_bytes_max)
    }

    /// The last change of the membership that this node knows.
    fn epoch(&self) -> u64 {
        self.view.as_ref().map_or(0, |view| view.borrow().epoch)
    }

    /// Asks the node at an address to let this one in, which `founds` the cluster if there is none.
    pub(super) async fn join(
        &self,
        address: &str,
        candidate: &Candidate,
        founds: bool,
    ) -> Result<(ReplicaId, ClusterState), MembershipError> {
        let request = JoinRequest {
            cluster_id: self.cluster_id.clone(),
            name: candidate.name.clone(),
            region: candidate.region.clone(),
            address: candidate.address.clone(),
            weight: candidate.weight,
            zone: candidate.zone.clone(),
            supports_zones: true,
            store_id: from_hexadecimal(&candidate.store_id).unwrap_or_default().into(),
            keeps_weight: candidate.keeps_weight,
            epoch: self.epoch(),
            key_fingerprint: self.key.map(KeyFingerprint::to_bytes).unwrap_or_default().into(),
            founds,
        };
        let mut client = self.client(address, PeerExpectation::AnyNode);
        let answer = within(self.call_timeout, client.join(request)).await;
        let answer = answer.map_err(|status| failure(address, &status))?;
        let unreadable = || Status::data_loss("the response has no valid replica ID");
        let replica = u16::try_from(answer.replica_id).ok().filter(|id| *id > 0);
        let replica = replica.ok_or_else(|| failure(address, &unreadable()))?;
        Ok((ReplicaId(replica), disk::decode(&answer.state)?))
    }

    /// Tells the node at an address what this one knows of where nodes are, and hears the same.
    /// None: it runs a release that does not tell.
    pub(super) async fn meet(
        &self,
        address: &str,
        expect: PeerExpectation,
        own: ReplicaId,
        announcements: Vec<Announcement>,
    ) -> Result<Option<MeetResponse>, MembershipError> {
        let replica_id = own.0.into();
        let request = MeetRequest {
            cluster_id: self.cluster_id.clone(),
            replica_id,
            announcements,
            epoch: self.epoch(),
        };
        let mut client = self.client(address, expect.clone());
        match within(self.call_timeout, client.meet(request)).await {
            Ok(answer) => Ok(Some(answer)),
            Err(status) if status.code() == Code::Unimplemented => Ok(None),
            Err(status) => {
                // A connection whose packets nobody answers may look open for long after the node is back.
                if status.code() == Code::DeadlineExceeded {
                    self.channels.forget(address, &expect);
                }
                Err(failure(address, &status))
            }
        }
    }

    /// Hands a change to the leader at an address.
    pub(super) async fn propose(
        &self,
        address: &str,
        expect: PeerExpectation,
        change: &Change,
        timeout: Duration,
    ) -> Result<ChangeOutcome, MembershipError> {
        let request =
            ProposeRequest { cluster_id: self.cluster_id.clone(), change: disk::encode(change)?.into() };
        let mut client = self.client(address, expect);
        let answer = within(timeout.min(self.call_timeout), client.propose(request)).await;
        let answer = answer.map_err(|status| failure(address, &status))?;
        Ok(disk::decode(&answer.outcome)?)
    }
}

/// The fingerprints of the cluster keys of the nodes at these addresses, as far as they answer in time.
pub async fn keys_at(
    addresses: impl Iterator<Item = &String>,
    cluster_id: &str,
    channels: Arc<dyn PeerChannels>,
    call_timeout: Duration,
) -> Vec<(String, KeyFingerprint)> {
    let cluster_id = cluster_id.to_owned();
    let peers =
        Peers { channels, cluster_id, key: None, message_bytes_max: 4 << 20, call_timeout, view: None };
    let nobody = ReplicaId(0);
    let keys = addresses.map(|address| async {
        let answer = peers.meet(address, PeerExpectation::AnyNode, nobody, Vec::new()).await.ok()??;
        Some((address.clone(), KeyFingerprint::from_bytes(&answer.key_fingerprint)?))
    });
    join_all(keys).await.into_iter().flatten().collect()
}

/// Waits for an answer until the deadline.
pub(super) async fn within<T>(
    timeout: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Status> {
    match tokio::time::timeout(timeout, call).await {
        Ok(answer) => answer.map(Response::into_inner),
        Err(_) => Err(Status::deadline_exceeded("the request timed out")),
    }
}

/// Whether asking again, or asking another node, may help.
pub(super) fn is_passing(error: &MembershipError) -> bool {
    use MembershipError::{NoLeader, Refused, Unreachable};
    matches!(error, NoLeader { .. } | Unreachable { .. } | Refused(Refusal::NotFounded))
}

fn failure(peer: &str, status: &Status) -> MembershipError {
    if let Ok(refusal) = disk::decode::<Refusal>(status.details()) {
        return MembershipError::Refused(refusal);
    }
    let detail = status.message().to_owned();
    // Only what failed on this side has a source.
    let is_silent = status.code() == Code::DeadlineExceeded || status.source().is_some();
    if is_silent || status.details() == STARTING {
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
