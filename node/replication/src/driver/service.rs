//! The gRPC replication service, which handles requests from other nodes.

use std::pin::Pin;
use std::sync::Arc;

use futures::{Stream, StreamExt};
use sojourn_base::security::PeerIdentity;
use sojourn_membership::NodeState;
use sojourn_model::session::{Key, Origin, Partition, ReplicaId};
use sojourn_proto::replication::v1 as pb;
use sojourn_proto::replication::v1::replication_service_server::{
    ReplicationService, ReplicationServiceServer,
};
use sojourn_proto::session::v1::{PipelineRequest, PipelineResponse};
use tonic::{Request, Response, Status, Streaming};

use super::hello::{self, Refusal, check_caller, check_hello};
use super::{Replication, Shared};
use crate::fetch::{self, Wanted};
use crate::forward::ForwardHandler;
use crate::transfer::TransferOut;

/// The tonic server for the replication service.
pub type ReplicationServer = ReplicationServiceServer<Service>;

/// The request handlers behind [`ReplicationServer`].
pub struct Service {
    shared: Arc<Shared>,
    forwarded: Arc<dyn ForwardHandler>,
}

type Answers<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send + 'static>>;

impl Replication {
    /// Creates the gRPC service for other nodes. `forward_handler` handles the client requests that they
    /// forward.
    #[must_use]
    pub fn service(&self, forwarded: Arc<dyn ForwardHandler>) -> ReplicationServer {
        let service = Service { shared: self.shared.clone(), forwarded };
        ReplicationServiceServer::new(service).max_decoding_message_size(self.shared.message_bytes_max())
    }
}

fn identity<T>(request: &Request<T>) -> Result<PeerIdentity, Status> {
    let identity = request.extensions().get::<PeerIdentity>().cloned();
    identity.ok_or_else(|| Status::unauthenticated("a node certificate is required"))
}

impl Service {
    fn check(&self, caller: Option<&pb::Caller>, identity: &PeerIdentity) -> Result<Origin, Refusal> {
        check_caller(&self.shared.membership(), self.shared.me.replica, caller, identity)
    }

    /// Authorizes the caller, validates the partition number, and starts an outgoing transfer.
    fn begin_transfer(
        &self,
        caller: Option<&pb::Caller>,
        identity: &PeerIdentity,
        partition: u32,
    ) -> Result<TransferOut, Status> {
        let peer = self.check(caller, identity)?;
        let count = self.shared.membership().layout.partitions.len();
        let number = u16::try_from(partition).ok().filter(|number| usize::from(*number) < count);
        let partition = number.map(Partition).ok_or_else(|| {
            Status::invalid_argument(format!(
                "partition {partition} is out of range; allowed: 0 to {}",
                count.saturating_sub(1)
            ))
        })?;
        sojourn_base::info!(peer = %peer.replica, partition = partition.0, "transferring a partition");
        Ok(TransferOut::new(
            self.shared.replica.clone(),
            partition,
            self.shared.config.transfer_chunk_bytes_max,
        ))
    }

    /// Checks that the certificate belongs to a current member, and returns its replica ID. Used for streams
    /// that carry no `Caller` message.
    fn check_identity(&self, identity: &PeerIdentity) -> Result<ReplicaId, Status> {
        let PeerIdentity::Node { name, region } = identity else {
            return Err(Status::permission_denied(format!(
                "only nodes may forward requests, and {identity} is not a node"
            )));
        };
        let membership = self.shared.membership();
        let mut named = membership.nodes.values().filter(|node| node.name == *name && node.region == *region);
        // A removed node can have the same name and region as the node that replaced it.
        let member = named.find(|node| node.state != NodeState::Removed);
        member.map(|node| node.replica).ok_or_else(|| {
            let epoch = membership.epoch;
            Status::failed_precondition(format!("{identity} is not a member as of epoch {epoch}"))
        })
    }
}

#[async_trait::async_trait]
impl ReplicationService for Service {
    type LinkStream = Answers<pb::Frame>;

    async fn link(
        &self,
        request: Request<Streaming<pb::Frame>>,
    ) -> Result<Response<Self::LinkStream>, Status> {
        let identity = identity(&request)?;
        let shared = self.shared.clone();
        let mut inbound = request.into_inner();
        let first = shared.in_time(inbound.message()).await?;
        let features = hello::Features::of(first.as_ref());
        let peer = check_hello(&shared.membership(), shared.me.replica, first, &identity).inspect_err(
            |refusal| match refusal {
                // The membership module logs this mismatch once. A warning here would repeat on every retry.
                Refusal::ClusterKey { .. } => {
                    sojourn_base::debug!(caller = %identity, %refusal, "rejected a replication link")
                }
                _ => sojourn_base::warn!(caller = %identity, %refusal, "rejected a replication link"),
            },
        )?;
        let (mut new, frames) = shared.new_link(peer.replica, peer.replica);
        new.features = features;
        let running = shared.clone();
        shared.spawn("replication.link", async move {
            running.run_link(peer, new, inbound).await;
        });
        Ok(Response::new(Box::pin(frames.map(Ok))))
    }

    async fn fetch(&self, request: Request<pb::FetchRequest>) -> Result<Response<pb::FetchResponse>, Status> {
        let identity = identity(&request)?;
        let pb::FetchRequest { caller, keys, heads } = request.into_inner();
        self.check(caller.as_ref(), &identity)?;
        if keys.len() > fetch::KEYS_MAX {
            let message =
                format!("the request has {} keys, but the limit is {}", keys.len(), fetch::KEYS_MAX);
            return Err(Status::invalid_argument(message));
        }
        let keys = keys.into_iter().map(|key| <[u8; 16]>::try_from(&key[..]).map(Key).map_err(|_| key.len()));
        let keys: Vec<Key> = keys.collect::<Result<_, _>>().map_err(|length| {
            Status::invalid_argument(format!("a key is {length} bytes long instead of 16"))
        })?;
        let shared = &self.shared;
        let bytes_max = shared.message_bytes_max() / 2;
        let wanted = if heads { Wanted::Head } else { Wanted::State };
        let answer = fetch::answer(&*shared.replica, &shared.membership, keys, wanted, bytes_max).await;
        let answer = answer.map_err(|error| Status::unavailable(error.to_string()))?;
        shared.sent.add_repair(&answer);
        Ok(Response::new(answer))
    }

    type TransferStream = Answers<pb::TransferChunk>;

    async fn transfer(
        &self,
        request: Request<pb::TransferRequest>,
    ) -> Result<Response<Self::TransferStream>, Status> {
        let identity = identity(&request)?;
        let pb::TransferRequest { caller, partition } = request.into_inner();
        let outgoing = self.begin_transfer(caller.as_ref(), &identity, partition)?;
        Ok(Response::new(Box::pin(self.shared.transfer_out(outgoing, None))))
    }

    type ReconcileStream = Answers<pb::TransferChunk>;

    async fn reconcile(
        &self,
        request: Request<Streaming<pb::ReconcileRequest>>,
    ) -> Result<Response<Self::ReconcileStream>, Status> {
        let identity = identity(&request)?;
        let mut requests = request.into_inner();
        let first = self.shared.in_time(requests.message()).await?.unwrap_or_default();
        let mut outgoing = self.begin_transfer(first.caller.as_ref(), &identity, first.partition)?;
        outgoing.take(&first).map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok(Response::new(Box::pin(self.shared.transfer_out(outgoing, Some(requests)))))
    }

    type ForwardStream = Answers<PipelineResponse>;

    async fn forward(
        &self,
        request: Request<Streaming<PipelineRequest>>,
    ) -> Result<Response<Self::ForwardStream>, Status> {
        let identity = identity(&request)?;
        let caller = self.check_identity(&identity)?;
        let opens_sealed_ids = self.shared.opens_sealed_ids(caller);
        Ok(Response::new(self.forwarded.answer(request.into_inner().boxed(), opens_sealed_ids)))
    }
    type KeysStream = Answers<pb::KeyResponses>;

    async fn keys(
        &self,
        request: Request<Streaming<pb::KeyRequests>>,
    ) -> Result<Response<Self::KeysStream>, Status> {
        self.check_identity(&identity(&request)?)?;
        Ok(Response::new(self.shared.serve_keys(request.into_inner())?))
    }

    async fn broadcast(
        &self,
        request: Request<pb::BroadcastRequest>,
    ) -> Result<Response<pb::BroadcastResponse>, Status> {
        let identity = identity(&request)?;
        let request = request.into_inner();
        self.check(request.caller.as_ref(), &identity)?;
        self.shared.broadcasts.take(request);
        Ok(Response::new(pb::BroadcastResponse {}))
    }
}
