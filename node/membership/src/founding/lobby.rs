//! What a node answers while it belongs to no cluster, and what it learns from who calls it.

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

/// In the details of answers that say nothing of the cluster: this node does not know yet.
pub(crate) const STARTING: &[u8] = b"starting";

/// Serves other nodes until this one belongs to a cluster.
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
    /// None until the disk has shown that this node never belonged to a cluster.
    newcomer: Option<Newcomer>,
    heard: Heard,
}

/// A node that never belonged to a cluster.
struct Newcomer {
    local: LocalNode,
    /// It founds the cluster unless it hears of one.
    founds: bool,
}

/// What a node has learnt from those who called it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Heard {
    /// A member of the cluster, by name.
    pub(crate) member: Option<String>,
    /// Another node founds the cluster and goes first.
    pub(crate) rival: bool,
    /// Where the callers are reached.
    pub(crate) addresses: BTreeSet<String>,
}

impl Lobby {
    /// The gRPC service for other nodes.
    #[must_use]
    pub fn service(&self) -> MembershipServiceServer<Self> {
        MembershipServiceServer::new(self.clone())
    }

    /// From now on others are told that this node knows of no cluster.
    pub(crate) fn open(&self, local: &LocalNode, founds: bool) {
        self.shared.state.lock().newcomer = Some(Newcomer { local: local.clone(), founds });
    }

    /// What was learnt so far.
    pub(crate) fn heard(&self) -> Heard {
        self.shared.state.lock().heard.clone()
    }

    /// Waits for somebody who tells something.
    pub(crate) async fn listen(&self) {
        self.shared.heard.notified().await;
    }

    /// Whoever speaks as a member shows that the cluster exists.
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
            // It has called itself, by another address than it advertises.
            return Err(starting());
        }
        // Two nodes would found one: the name that sorts first decides, at both.
        if *founds && asked.founds {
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
