//! Implements `sojourn.membership.v1.MembershipService`, the gRPC service that nodes call on each other.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sojourn_base::internal::CertificateInfo;
use sojourn_base::security::{KeyFingerprint, PeerIdentity};
use sojourn_base::status::Reason;
use sojourn_base::transport::PeerConnection;
use sojourn_model::session::ReplicaId;
use sojourn_proto::membership::v1::membership_service_server::MembershipService;
use sojourn_proto::membership::v1::{
    Announcement, JoinRequest, JoinResponse, MeetRequest, MeetResponse, ProposeRequest, ProposeResponse,
    RaftRequest, RaftResponse,
};
use tonic::{Code, Request, Response, Status, async_trait};

use super::addresses::encode_address_announcements;
use super::confirmed_peers::CallerIdentity;
use super::core::MembershipCore;
use super::identity::encode_hex;
use super::state::RecoveryGeneration;
use super::{
    ChangeOutcome, ChangeRejection, ClusterState, JoinCandidate, Membership, MembershipChange,
    MembershipError, Node, NodeState, REPLICA_ID_MAX, disk,
};

const DATA_DIRECTORY_ID_BYTES: usize = 16;

/// The server side of the membership gRPC service. It handles other nodes' join requests, membership changes,
/// address exchanges and Raft messages.
pub struct MembershipServiceImpl {
    pub(super) core: Arc<MembershipCore>,
    pub(super) join_observer: Option<JoinObserver>,
}

/// Receives the certificate of each join request, and the reason if the request failed.
pub type JoinObserver = Box<dyn Fn(&CertificateInfo, Option<Reason>) + Send + Sync>;

#[async_trait]
impl MembershipService for MembershipServiceImpl {
    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        let certificate = request.extensions().get().and_then(PeerConnection::certificate).cloned();
        let store_id = encode_hex(&request.get_ref().store_id);
        let is_member = |node: &Node| node.store_id == store_id && node.state != NodeState::Removed;
        let was_member = self.core.membership_watch.borrow().nodes.values().any(is_member);
        let result = self.admit(request).await;
        let rejection = result.as_ref().err().map(rejection_reason);
        // A member that has no leader repeats this request, to learn whether it was removed.
        let is_routine = was_member && rejection == Some(Reason::NoMajority);
        if let Some((observer, certificate)) =
            self.join_observer.as_ref().zip(certificate).filter(|_| !is_routine)
        {
            observer(&certificate, rejection);
        }
        result
    }

    async fn propose(&self, request: Request<ProposeRequest>) -> Result<Response<ProposeResponse>, Status> {
        let (name, region) = authenticate_node(&request)?;
        self.check_cluster_id(&request.get_ref().cluster_id)?;
        check_caller_is_member(&self.core.membership_watch.borrow(), &name, &region)?;
        let change: MembershipChange = decode_payload(&request.get_ref().change)?;
        // A member announces itself at each start, so this stops the previous release on a snapshot of its disk.
        // The format is the caller's, so it says nothing about a node whose announcement the caller relays.
        if let MembershipChange::Join(candidate) = &change
            && (&candidate.name, &candidate.region) == (&name, &region)
        {
            self.check_release(candidate, request.get_ref().data_format)?;
        }
        let outcome = self.core.propose_as_leader(&change).await.map_err(error_to_status)?;
        Ok(Response::new(ProposeResponse { outcome: encode_payload(&outcome)? }))
    }

    async fn meet(&self, request: Request<MeetRequest>) -> Result<Response<MeetResponse>, Status> {
        let (name, region) = authenticate_node(&request)?;
        let MeetRequest { cluster_id, replica_id, announcements: received, epoch, wants_state, record } =
            request.into_inner();
        self.check_cluster_id(&cluster_id)?;
        let core = &self.core;
        let key_fingerprint =
            core.local_node.key_fingerprint.map(KeyFingerprint::to_bytes).unwrap_or_default().into();
        // Replica ID 0 identifies a caller that is not a member and only wants the key fingerprint.
        if replica_id == 0 {
            return Ok(Response::new(MeetResponse { key_fingerprint, ..MeetResponse::default() }));
        }
        let caller = CallerIdentity { claimed_replica_id: parse_replica_id(replica_id)?, name, region };
        self.stop_if_bootstrapped_twice(&caller)?;
        // A valid certificate is not enough to announce other nodes' addresses. A caller that is not a known
        // member may announce only its own address.
        let view = core.membership_watch.borrow().clone();
        let is_member = is_known_member(&view, &caller, epoch)?;
        let record = record.as_ref().filter(|_| is_member);
        core.record.merge_from_member(record, &view).await.map_err(|error| error_to_status(error.into()))?;
        let record = Some(core.record.to_message());
        if wants_state {
            let state =
                is_member.then(|| encode_payload(&*core.newest_state())).transpose()?.unwrap_or_default();
            return Ok(Response::new(MeetResponse { state, record, ..MeetResponse::default() }));
        }
        let is_about_caller = |received: &Announcement| received.replica_id == replica_id;
        let received =
            received.into_iter().filter(|received| is_member || is_about_caller(received)).collect();
        core.address_exchange.receive_address_announcements(caller.claimed_replica_id, received);
        let announcements = encode_address_announcements(&core.address_exchange.address_book.borrow());
        let replica_id = u32::from(core.local_replica_id.0);
        Ok(Response::new(MeetResponse {
            replica_id,
            key_fingerprint,
            announcements,
            record,
            ..MeetResponse::default()
        }))
    }

    async fn append_entries(&self, request: Request<RaftRequest>) -> Result<Response<RaftResponse>, Status> {
        let append = |rpc: openraft::raft::AppendEntriesRequest<_>| {
            self.core.resume_elections_if_caught_up(rpc.leader_commit);
            self.core.raft.append_entries(rpc)
        };
        let response = self.handle_raft_request(&request, append).await?;
        self.core.record_leader_contact();
        Ok(response)
    }

    async fn vote(&self, request: Request<RaftRequest>) -> Result<Response<RaftResponse>, Status> {
        if self.core.is_abstaining_from_elections() {
            return Err(Status::unavailable(
                "this node started from an old disk snapshot and does not vote yet",
            ));
        }
        self.handle_raft_request(&request, |rpc| self.core.raft.vote(rpc)).await
    }

    async fn install_snapshot(
        &self,
        request: Request<RaftRequest>,
    ) -> Result<Response<RaftResponse>, Status> {
        let response = self.handle_raft_request(&request, |rpc| self.core.raft.install_snapshot(rpc)).await?;
        self.core.record_leader_contact();
        Ok(response)
    }
}

impl MembershipServiceImpl {
    async fn admit(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        let (name, region) = authenticate_node(&request)?;
        let request = request.into_inner();
        self.check_cluster_id(&request.cluster_id)?;
        if (name, region) != (request.name.clone(), request.region.clone()) {
            return Err(Status::permission_denied(
                "a node can join only with the name and region in its certificate",
            ));
        }
        if request.store_id.len() != DATA_DIRECTORY_ID_BYTES {
            return Err(Status::invalid_argument("store_id must be 16 bytes long"));
        }
        let candidate = JoinCandidate {
            name: request.name,
            region: request.region,
            address: request.address,
            weight: request.weight,
            zone: request.zone,
            store_id: encode_hex(&request.store_id),
            keeps_weight: request.keeps_weight,
        };
        check_joining_node_not_removed(
            &self.core.membership_watch.borrow(),
            &candidate.store_id,
            request.epoch,
        )?;
        self.check_cluster_key(&candidate, KeyFingerprint::from_bytes(&request.key_fingerprint))?;
        self.check_release(&candidate, request.data_format)?;
        self.check_key_file_revision(&candidate, request.key_file_revision)?;
        // Use half of the request timeout, so that the joining node still receives the response if the
        // cluster has no leader.
        let timeout = Duration::from_millis(self.core.config.call_timeout_ms / 2);
        let joined = self.core.propose_with_retries(timeout, &MembershipChange::Join(candidate)).await;
        match joined.map_err(error_to_status)? {
            ChangeOutcome::Joined { replica } => self.build_join_response(replica).await,
            ChangeOutcome::Refused(refusal) => Err(change_rejection_to_grpc_status(&refusal)),
            ChangeOutcome::Done => {
                Err(Status::internal("the leader returned no result for the join request"))
            }
        }
    }

    /// Authenticates the sender of a Raft request, passes the decoded payload to `handle`, and encodes the
    /// result.
    async fn handle_raft_request<Rpc, ReplyFuture>(
        &self,
        request: &Request<RaftRequest>,
        handle: impl FnOnce(Rpc) -> ReplyFuture,
    ) -> Result<Response<RaftResponse>, Status>
    where
        Rpc: DeserializeOwned,
        ReplyFuture: Future,
        ReplyFuture::Output: Serialize,
    {
        let (name, region) = authenticate_node(request)?;
        self.check_cluster_id(&request.get_ref().cluster_id)?;
        let caller = CallerIdentity {
            claimed_replica_id: parse_replica_id(request.get_ref().replica_id)?,
            name,
            region,
        };
        let is_known =
            is_known_member(&self.core.membership_watch.borrow(), &caller, request.get_ref().epoch)?;
        self.check_recipient_replica_id(request.get_ref().to_replica_id)?;
        self.stop_if_bootstrapped_twice(&caller)?;
        if !is_known && !self.core.is_confirmed_member(&caller) {
            let message = format!(
                "replica {} is unknown to this node, which is checking with other members",
                caller.claimed_replica_id
            );
            self.core.verify_caller_in_background(caller);
            return Err(Status::unavailable(message));
        }
        let response = handle(decode_payload(&request.get_ref().payload)?).await;
        Ok(Response::new(RaftResponse { payload: encode_payload(&response)? }))
    }

    fn check_cluster_id(&self, requested_id: &str) -> Result<(), Status> {
        let local_id = &self.core.local_node.cluster_id;
        if requested_id == local_id {
            return Ok(());
        }
        Err(Status::failed_precondition(format!(
            "this node belongs to cluster {local_id:?}, not {requested_id:?}"
        )))
    }

    /// Rejects a Raft request that is addressed to a replica ID other than this node's.
    ///
    /// A node that rejoins after losing its disk has its former name and address, but a new replica ID, log
    /// and vote. If it also responded under its former ID, its log would count twice toward a majority, and
    /// it could vote twice in one term.
    fn check_recipient_replica_id(&self, recipient: u32) -> Result<(), Status> {
        let local_id = u32::from(self.core.local_replica_id.0);
        if recipient == local_id {
            return Ok(());
        }
        Err(Status::failed_precondition(format!("this node is replica {local_id}, not replica {recipient}")))
    }

    fn is_member(&self, candidate: &JoinCandidate) -> bool {
        self.core.membership_watch.borrow().nodes.values().any(|node| node.store_id == candidate.store_id)
    }

    /// Rejects a node whose replication links would be rejected. It would report ready without serving any
    /// request, and would block rebalancing.
    fn check_release(&self, candidate: &JoinCandidate, data_format: u32) -> Result<(), Status> {
        let record = self.core.record.get();
        let required_format = record.required_format;
        // A rejection stops the node. A member that has rolled back only delays finalizing, so it keeps serving.
        if data_format >= required_format || (self.is_member(candidate) && !record.is_finalized()) {
            return Ok(());
        }
        let rule = format!("must be upgraded: this cluster uses data format {required_format}");
        let refusal = ChangeRejection::Invalid { what: "the node's release".to_owned(), rule };
        sojourn_base::warn!(name = candidate.name, region = candidate.region, %refusal, "rejected a node");
        Err(change_rejection_to_grpc_status(&refusal))
    }

    /// Rejects a new node whose key file is from before a rotation. It would use a retired key, or lack the active one.
    fn check_key_file_revision(&self, candidate: &JoinCandidate, revision: u64) -> Result<(), Status> {
        let required = self.core.record.key_file_revision();
        if revision >= required || self.is_member(candidate) {
            return Ok(());
        }
        let rule = format!(
            "has revision {revision}, but the cluster's keys have been rotated to revision {required}"
        );
        let refusal = ChangeRejection::Invalid { what: "keys.cluster_key_file".to_owned(), rule };
        sojourn_base::warn!(name = candidate.name, region = candidate.region, %refusal, "rejected a node");
        Err(change_rejection_to_grpc_status(&refusal))
    }

    /// Rejects a new node's join request if the node has the wrong cluster key (the secret that all nodes
    /// share).
    ///
    /// Existing members are never rejected here, because a mismatch could also mean that this node has the
    /// wrong key.
    fn check_cluster_key(
        &self,
        candidate: &JoinCandidate,
        candidate_key: Option<KeyFingerprint>,
    ) -> Result<(), Status> {
        let majority_key = self.core.membership_watch.borrow().majority_key_fingerprint();
        match (candidate_key, majority_key.or(self.core.local_node.key_fingerprint)) {
            (Some(node), Some(cluster)) if node != cluster && !self.is_member(candidate) => {
                let refusal = ChangeRejection::WrongClusterKey { node, cluster };
                sojourn_base::warn!(name = candidate.name, region = candidate.region, %refusal, "rejected a node");
                Err(change_rejection_to_grpc_status(&refusal))
            }
            _ => Ok(()),
        }
    }

    /// Stops this node if the request from `caller` shows that this node has mistakenly bootstrapped a second
    /// cluster with the same ID.
    ///
    /// If this node is the only node that has ever joined its cluster, no other node can have a replica ID. A
    /// caller with another replica ID must therefore belong to an older cluster, which this node forgot when
    /// it lost its disk.
    fn stop_if_bootstrapped_twice(&self, caller: &CallerIdentity) -> Result<(), Status> {
        let core = &self.core;
        // Read the committed state, because the view may not yet include a node that has just joined.
        let state = core.committed_state.borrow();
        let is_alone = state.nodes.len() == 1 && state.nodes.contains_key(&core.local_replica_id);
        if !is_alone || state.nodes.contains_key(&caller.claimed_replica_id) {
            return Ok(());
        }
        let name = core.local_node.name.clone();
        let cluster_id = core.local_node.cluster_id.clone();
        let error = MembershipError::FoundedTwice { name, cluster_id, member: caller.name.clone() };
        let status = Status::failed_precondition(error.to_string());
        core.fatal_error_sender.send_replace(Some(error));
        Err(status)
    }

    /// Builds the response to a successful join. First waits briefly for this node to apply the join, so that
    /// the cluster state in the response includes the new node.
    async fn build_join_response(&self, replica: ReplicaId) -> Result<Response<JoinResponse>, Status> {
        let mut view = self.core.membership_watch.clone();
        let timeout = Duration::from_millis(self.core.config.heartbeat_ms * 2);
        let applied = tokio::time::timeout(timeout, view.wait_for(|now| now.nodes.contains_key(&replica)));
        // A timeout is harmless, because the leader replicates the full state to the new node anyway.
        drop(applied.await);
        // The state omits any rebalancing in progress. That is safe, because the new node serves nothing
        // until a later state activates it.
        let state = ClusterState::from_view(&self.core.membership_watch.borrow());
        Ok(Response::new(JoinResponse {
            replica_id: u32::from(replica.0),
            state: encode_payload(&state)?,
            record: Some(self.core.record.to_message()),
        }))
    }
}

/// Returns the name and region in the calling node's certificate. Fails if the caller is not a node.
pub(super) fn authenticate_node<T>(request: &Request<T>) -> Result<(String, String), Status> {
    match request.extensions().get::<PeerIdentity>() {
        Some(PeerIdentity::Node { name, region }) => Ok((name.clone(), region.clone())),
        Some(PeerIdentity::Client { .. }) => {
            Err(Status::permission_denied("only nodes may call this service"))
        }
        None => Err(Status::unauthenticated("a node certificate is required")),
    }
}

fn check_caller_is_member(view: &Membership, name: &str, region: &str) -> Result<(), Status> {
    let mut matching = view.nodes.values().filter(|node| node.name == name && node.region == region);
    // Check only the newest node with this name, because a removed node's name can be reused.
    match matching.next_back() {
        Some(node) if node.state == NodeState::Removed => {
            Err(change_rejection_to_grpc_status(&ChangeRejection::Removed { replica: node.replica }))
        }
        Some(_) => Ok(()),
        None => Err(Status::permission_denied("only cluster members may propose changes")),
    }
}

/// Rejects a join request that comes from the data directory of a removed node. Removal is permanent, so any
/// member can reject such a request without asking the Raft leader.
fn check_joining_node_not_removed(view: &Membership, store_id: &str, epoch: u64) -> Result<(), Status> {
    let is_removed = |node: &&Node| node.state == NodeState::Removed && node.store_id == store_id;
    match view.nodes.values().find(is_removed) {
        Some(node) if !sojourn_model::injected_bug!(RemovedNodeIsLetIn) => {
            Err(status_for_removed_caller(view, node.replica, epoch))
        }
        _ => Ok(()),
    }
}

/// Builds the gRPC error that tells a calling node that it was removed from the cluster.
///
/// Returns `UNAVAILABLE` instead if the caller's membership version (`epoch`) comes from a forced Raft
/// recovery that this node missed. In that case, the removed node is this one, not the caller.
fn status_for_removed_caller(view: &Membership, replica: ReplicaId, epoch: u64) -> Status {
    if RecoveryGeneration::from_epoch(epoch) > RecoveryGeneration::from_epoch(view.epoch) {
        return Status::unavailable(
            "the caller has been through a majority recovery that this node was not part of",
        );
    }
    change_rejection_to_grpc_status(&ChangeRejection::Removed { replica })
}

fn parse_replica_id(id: u32) -> Result<ReplicaId, Status> {
    let replica = u16::try_from(id).ok().filter(|id| (1..=REPLICA_ID_MAX).contains(id)).map(ReplicaId);
    replica.ok_or_else(|| Status::invalid_argument(format!("replica_id must be 1 to {REPLICA_ID_MAX}")))
}

/// Returns whether `caller` is a member that this node knows. Returns `false` for an unknown replica ID,
/// which may belong to a node whose join this node has not applied yet.
///
/// # Errors
/// Fails if the replica was removed, or if its name or region differs from the caller's certificate.
fn is_known_member(view: &Membership, caller: &CallerIdentity, epoch: u64) -> Result<bool, Status> {
    let Some(node) = view.nodes.get(&caller.claimed_replica_id) else { return Ok(false) };
    if node.state == NodeState::Removed {
        return Err(status_for_removed_caller(view, caller.claimed_replica_id, epoch));
    }
    if (&node.name, &node.region) != (&caller.name, &caller.region) {
        return Err(Status::permission_denied(
            "the replica ID does not belong to the node in the certificate",
        ));
    }
    Ok(true)
}

fn decode_payload<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Status> {
    disk::decode_json(bytes).map_err(|error| Status::invalid_argument(error.to_string()))
}

fn encode_payload(value: &impl Serialize) -> Result<Bytes, Status> {
    disk::encode_json(value).map(Bytes::from).map_err(|error| Status::internal(error.to_string()))
}

/// Converts the rejection of a membership change to a gRPC status. The status details contain `refusal` as
/// JSON, so that the calling node can recover the exact reason.
pub(super) fn change_rejection_to_grpc_status(refusal: &ChangeRejection) -> Status {
    let code = match refusal {
        ChangeRejection::NotFounded => Code::Unavailable,
        ChangeRejection::NameTaken { .. } | ChangeRejection::DiskTaken { .. } => Code::AlreadyExists,
        ChangeRejection::Invalid { .. } => Code::InvalidArgument,
        _ => Code::PermissionDenied,
    };
    let details = disk::encode_json(refusal).unwrap_or_default();
    Status::with_details(code, refusal.to_string(), details.into())
}

fn rejection_reason(status: &Status) -> Reason {
    match disk::decode_json(status.details()) {
        Ok(ChangeRejection::Removed { .. }) => Reason::NodeRemoved,
        Ok(ChangeRejection::WrongClusterKey { .. }) => Reason::ForeignClusterKey,
        _ if status.code() == Code::Unavailable => Reason::NoMajority,
        _ => Reason::NodeChangeRefused,
    }
}

fn error_to_status(error: MembershipError) -> Status {
    match error {
        MembershipError::Refused(refusal) => change_rejection_to_grpc_status(&refusal),
        MembershipError::RefusedByPeer { .. } => Status::permission_denied(error.to_string()),
        _ => Status::unavailable(error.to_string()),
    }
}
