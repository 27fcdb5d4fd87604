//! The membership gRPC service of a node that is still starting. It collects evidence of an existing cluster
//! from incoming requests.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use sojourn_base::security::KeyFingerprint;
use sojourn_proto::membership::v1::membership_service_server::{MembershipService, MembershipServiceServer};
use sojourn_proto::membership::v1::{
    JoinRequest, JoinResponse, MeetRequest, MeetResponse, ProposeRequest, ProposeResponse, RaftRequest,
    RaftResponse,
};
use tokio::sync::Notify;
use tonic::{Code, Request, Response, Status, async_trait};

use crate::peers::NODE_STARTING_STATUS_DETAILS;
use crate::service::{authenticate_node, change_rejection_to_grpc_status};
use crate::{ChangeRejection, LocalNode};

/// Handles membership requests from other nodes until this node has joined or bootstrapped a cluster.
#[derive(Clone, Default)]
pub struct StartupService {
    shared_state: Arc<SharedStartupState>,
}

#[derive(Default)]
struct SharedStartupState {
    state: Mutex<StartupState>,
    existing_cluster_detected_signal: Notify,
}

#[derive(Default)]
struct StartupState {
    /// This node's settings, if it has never belonged to a cluster. `None` if it has, or if its data
    /// directory has not been checked yet.
    settings_if_never_joined: Option<UnjoinedNodeSettings>,
    existing_cluster_evidence: ExistingClusterEvidence,
}

/// The settings of a node that has never belonged to a cluster.
struct UnjoinedNodeSettings {
    local_node: LocalNode,
    /// Whether this node is allowed to create a new cluster if it finds no existing one.
    may_bootstrap: bool,
}

/// Signs that a cluster already exists, which a starting node collects from the requests that it receives.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ExistingClusterEvidence {
    /// The name of the last cluster member that contacted this node during startup, if any. Such a request
    /// proves that the cluster already exists.
    pub(crate) calling_member_name: Option<String>,
    /// Whether another node is about to bootstrap the same cluster, and has priority because its name sorts
    /// before this node's name.
    pub(crate) is_other_node_bootstrapping: bool,
    /// The addresses of other nodes, learned from the requests that this node received while starting. It can
    /// use them to join the cluster.
    pub(crate) peer_addresses: BTreeSet<String>,
}

impl StartupService {
    /// Returns the gRPC service to serve while the node is starting.
    #[must_use]
    pub fn service(&self) -> MembershipServiceServer<Self> {
        MembershipServiceServer::new(self.clone())
    }

    /// Records that this node has never belonged to a cluster. From now on, the service tells joining nodes
    /// that no cluster exists yet.
    pub(crate) fn mark_as_never_joined(&self, local: &LocalNode, may_bootstrap: bool) {
        self.shared_state.state.lock().settings_if_never_joined =
            Some(UnjoinedNodeSettings { local_node: local.clone(), may_bootstrap });
    }

    /// Returns the evidence that a cluster already exists, as collected so far from other nodes' requests to
    /// this node.
    pub(crate) fn existing_cluster_evidence(&self) -> ExistingClusterEvidence {
        self.shared_state.state.lock().existing_cluster_evidence.clone()
    }

    /// Waits until an incoming request shows that a cluster exists, or that another node is bootstrapping
    /// one.
    pub(crate) async fn wait_until_cluster_detected(&self) {
        self.shared_state.existing_cluster_detected_signal.notified().await;
    }

    /// Records that a cluster member has contacted this node, which proves that the cluster exists. Returns
    /// the error to send to that member, because this node cannot serve requests yet.
    fn handle_request_before_joining<T>(
        &self,
        request: &Request<T>,
        cluster_id: &str,
        addresses: Vec<String>,
    ) -> Status {
        let name = match authenticate_node(request) {
            Ok((name, _)) => name,
            Err(status) => return status,
        };
        let mut state = self.shared_state.state.lock();
        if state
            .settings_if_never_joined
            .as_ref()
            .is_some_and(|newcomer| newcomer.local_node.cluster_id == cluster_id)
        {
            state.existing_cluster_evidence.calling_member_name = Some(name);
            state
                .existing_cluster_evidence
                .peer_addresses
                .extend(addresses.into_iter().filter(|address| !address.is_empty()));
            self.shared_state.existing_cluster_detected_signal.notify_one();
        }
        node_starting_status()
    }

    fn record_and_reject_raft_request(
        &self,
        request: &Request<RaftRequest>,
    ) -> Result<Response<RaftResponse>, Status> {
        let raft = request.get_ref();
        Err(self.handle_request_before_joining(request, &raft.cluster_id, vec![raft.address.clone()]))
    }
}

fn node_starting_status() -> Status {
    Status::with_details(Code::Unavailable, "this node is starting", NODE_STARTING_STATUS_DETAILS.into())
}

#[async_trait]
impl MembershipService for StartupService {
    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        let (name, _) = authenticate_node(&request)?;
        let join_request = request.into_inner();
        let mut state = self.shared_state.state.lock();
        let StartupState {
            settings_if_never_joined: Some(UnjoinedNodeSettings { local_node, may_bootstrap }),
            existing_cluster_evidence,
        } = &mut *state
        else {
            return Err(node_starting_status());
        };
        if join_request.cluster_id != local_node.cluster_id {
            let local_id = &local_node.cluster_id;
            let requested_id = &join_request.cluster_id;
            let message = format!("this node belongs to cluster {local_id:?}, not {requested_id:?}");
            return Err(Status::failed_precondition(message));
        }
        if name == local_node.name {
            // The node has reached itself through a seed address that differs from its advertised address.
            return Err(node_starting_status());
        }
        // Both nodes want to bootstrap. The node whose name sorts first wins, so both sides reach the same
        // decision.
        if *may_bootstrap && join_request.founds {
            // The caller interprets `UNAVAILABLE` as a cluster without a leader, so it joins instead of
            // bootstrapping.
            if local_node.name < name {
                return Err(Status::unavailable(format!("{} is bootstrapping the cluster", local_node.name)));
            }
            existing_cluster_evidence.is_other_node_bootstrapping = true;
            existing_cluster_evidence.peer_addresses.insert(join_request.address);
            self.shared_state.existing_cluster_detected_signal.notify_one();
        }
        Err(change_rejection_to_grpc_status(&ChangeRejection::NotFounded))
    }

    async fn propose(&self, _: Request<ProposeRequest>) -> Result<Response<ProposeResponse>, Status> {
        Err(node_starting_status())
    }

    async fn meet(&self, request: Request<MeetRequest>) -> Result<Response<MeetResponse>, Status> {
        let meet_request = request.get_ref();
        // Only a member has a replica ID. A caller with ID 0 just wants the key fingerprint.
        if meet_request.replica_id > 0 {
            let addresses =
                meet_request.announcements.iter().map(|announcement| announcement.address.clone()).collect();
            return Err(self.handle_request_before_joining(&request, &meet_request.cluster_id, addresses));
        }
        authenticate_node(&request)?;
        let state = self.shared_state.state.lock();
        let local = state
            .settings_if_never_joined
            .as_ref()
            .map(|newcomer| &newcomer.local_node)
            .ok_or_else(node_starting_status)?;
        let key_fingerprint = local.key_fingerprint.map(KeyFingerprint::to_bytes).unwrap_or_default().into();
        Ok(Response::new(MeetResponse { key_fingerprint, ..MeetResponse::default() }))
    }

    async fn append_entries(&self, request: Request<RaftRequest>) -> Result<Response<RaftResponse>, Status> {
        self.record_and_reject_raft_request(&request)
    }

    async fn vote(&self, request: Request<RaftRequest>) -> Result<Response<RaftResponse>, Status> {
        self.record_and_reject_raft_request(&request)
    }

    async fn install_snapshot(
        &self,
        request: Request<RaftRequest>,
    ) -> Result<Response<RaftResponse>, Status> {
        self.record_and_reject_raft_request(&request)
    }
}
