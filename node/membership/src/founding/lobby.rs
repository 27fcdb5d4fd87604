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

use crate::service::{caller, refused};
use crate::{LocalNode, Refusal};

/// The gRPC status details that mark a response from a node that is still starting. Such a response says
/// nothing about whether a cluster exists.
pub(crate) const STARTING: &[u8] = b"starting";

/// Handles membership requests from other nodes until this node has joined or bootstrapped a cluster.
#[derive(Clone, Default)]
pub struct Lobby {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    heard: Notify,
}

#[derive(Default)]
struct State {
    /// Set once the disk has shown that this node has never belonged to a cluster.
    newcomer: Option<Newcomer>,
    heard: Heard,
}

/// The settings of a node that has never belonged to a cluster.
struct Newcomer {
    local: LocalNode,
    /// Whether the node will bootstrap the cluster unless it detects an existing one.
    founds: bool,
}

/// Evidence of an existing cluster, collected from incoming requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Heard {
    /// The name of a cluster member that contacted this node.
    pub(crate) member: Option<String>,
    /// Whether another node is bootstrapping the cluster and takes precedence over this node.
    pub(crate) rival: bool,
    /// The node addresses that the incoming requests contained.
    pub(crate) addresses: BTreeSet<String>,
}

impl Lobby {
    /// Returns the gRPC service to serve while the node is starting.
    #[must_use]
    pub fn service(&self) -> MembershipServiceServer<Self> {
        MembershipServiceServer::new(self.clone())
    }

    /// Marks this node as new. From now on, join requests get the response that no cluster exists yet.
    pub(crate) fn open(&self, local: &LocalNode, founds: bool) {
        self.shared.state.lock().newcomer = Some(Newcomer { local: local.clone(), founds });
    }

    /// Returns the evidence of an existing cluster that has been collected so far.
    pub(crate) fn heard(&self) -> Heard {
        self.shared.state.lock().heard.clone()
    }

    /// Waits until an incoming request adds evidence of an existing cluster.
    pub(crate) async fn listen(&self) {
        self.shared.heard.notified().await;
    }

    /// Records a request from a cluster member as evidence that the cluster exists. Returns the error status
    /// to respond with.
    fn hear_member<T>(&self, request: &Request<T>, cluster_id: &str, addresses: Vec<String>) -> Status {
        let name = match caller(request) {
            Ok((name, _)) => name,
            Err(status) => return status,
        };
        let mut state = self.shared.state.lock();
        if state.newcomer.as_ref().is_some_and(|newcomer| newcomer.local.cluster_id == cluster_id) {
            state.heard.member = Some(name);
            state.heard.addresses.extend(addresses.into_iter().filter(|address| !address.is_empty()));
            self.shared.heard.notify_one();
        }
        starting()
    }

    fn hear_raft(&self, request: &Request<RaftRequest>) -> Result<Response<RaftResponse>, Status> {
        let raft = request.get_ref();
        Err(self.hear_member(request, &raft.cluster_id, vec![raft.address.clone()]))
    }
}

fn starting() -> Status {
    Status::with_details(Code::Unavailable, "this node is starting", STARTING.into())
}

#[async_trait]
impl MembershipService for Lobby {
    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        let (name, _) = caller(&request)?;
        let asked = request.into_inner();
        let mut state = self.shared.state.lock();
        let State { newcomer: Some(Newcomer { local, founds }), heard } = &mut *state else {
            return Err(starting());
        };
        if asked.cluster_id != local.cluster_id {
            let (ours, theirs) = (&local.cluster_id, &asked.cluster_id);
            let message = format!("this node belongs to cluster {ours:?}, not {theirs:?}");
            return Err(Status::failed_precondition(message));
        }
        if name == local.name {
            // The node has reached itself through a seed address that differs from its advertised address.
            return Err(starting());
        }
        // Both nodes want to bootstrap. The node whose name sorts first wins, so both sides reach the same
        // decision.
        if *founds && asked.founds {
            // The caller interprets `UNAVAILABLE` as a cluster without a leader, so it joins instead of
            // bootstrapping.
            if local.name < name {
                return Err(Status::unavailable(format!("{} is bootstrapping the cluster", local.name)));
            }
            heard.rival = true;
            heard.addresses.insert(asked.address);
            self.shared.heard.notify_one();
        }
        Err(refused(&Refusal::NotFounded))
    }

    async fn propose(&self, _: Request<ProposeRequest>) -> Result<Response<ProposeResponse>, Status> {
        Err(starting())
    }

    async fn meet(&self, request: Request<MeetRequest>) -> Result<Response<MeetResponse>, Status> {
        let asked = request.get_ref();
        // Only a member has a replica ID. A caller with ID 0 just wants the key fingerprint.
        if asked.replica_id > 0 {
            let addresses = asked.announcements.iter().map(|told| told.address.clone()).collect();
            return Err(self.hear_member(&request, &asked.cluster_id, addresses));
        }
        caller(&request)?;
        let state = self.shared.state.lock();
        let local = state.newcomer.as_ref().map(|newcomer| &newcomer.local).ok_or_else(starting)?;
        let key_fingerprint = local.key_fingerprint.map(KeyFingerprint::to_bytes).unwrap_or_default().into();
        Ok(Response::new(MeetResponse { replica_id: 0, key_fingerprint, announcements: Vec::new() }))
    }

    async fn append_entries(&self, request: Request<RaftRequest>) -> Result<Response<RaftResponse>, Status> {
        self.hear_raft(&request)
    }

    async fn vote(&self, request: Request<RaftRequest>) -> Result<Response<RaftResponse>, Status> {
        self.hear_raft(&request)
    }

    async fn install_snapshot(
        &self,
        request: Request<RaftRequest>,
    ) -> Result<Response<RaftResponse>, Status> {
        self.hear_raft(&request)
    }
}
