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

use super::hello::{self, PeerRejection, authenticate_calling_node, check_hello};
use super::{Replication, ReplicationContext};
use crate::fetch::{self, FetchScope};
use crate::forward::ForwardHandler;
use crate::transfer::OutgoingTransfer;

/// The tonic server for the replication service.
pub type ReplicationServer = ReplicationServiceServer<ReplicationRpcHandler>;

/// The request handlers behind [`ReplicationServer`].
pub struct ReplicationRpcHandler {
    context: Arc<ReplicationContext>,
    forward_handler: Arc<dyn ForwardHandler>,
}

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send + 'static>>;

impl Replication {
    /// Creates the gRPC service for other nodes. `forward_handler` handles the client requests that they
    /// forward.
    #[must_use]
    pub fn grpc_service(&self, forward_handler: Arc<dyn ForwardHandler>) -> ReplicationServer {
        let service = ReplicationRpcHandler { context: self.context.clone(), forward_handler };
        ReplicationServiceServer::new(service)
            .max_decoding_message_size(self.context.grpc_message_bytes_max())
    }
}

pub(super) fn peer_identity<T>(request: &Request<T>) -> Result<PeerIdentity, Status> {
    let identity = request.extensions().get::<PeerIdentity>().cloned();
    identity.ok_or_else(|| Status::unauthenticated("a node certificate is required"))
}

impl ReplicationRpcHandler {
    fn authorize_caller(
        &self,
        caller: Option<&pb::Caller>,
        identity: &PeerIdentity,
    ) -> Result<Origin, PeerRejection> {
        authenticate_calling_node(
            &self.context.membership(),
            self.context.local_origin.replica,
            caller,
            identity,
        )
    }

    /// Starts sending a partition's records to the calling peer. Fails if the caller is not authorized, or
    /// the partition number is out of range.
    fn begin_outgoing_transfer(
        &self,
        caller: Option<&pb::Caller>,
        identity: &PeerIdentity,
        partition: u32,
    ) -> Result<OutgoingTransfer, Status> {
        self.context.check_not_rebuilding()?;
        let peer = self.authorize_caller(caller, identity)?;
        let partition_count = self.context.membership().layout.partitions.len();
        let number = u16::try_from(partition).ok().filter(|number| usize::from(*number) < partition_count);
        let partition = number.map(Partition).ok_or_else(|| {
            Status::invalid_argument(format!(
                "partition {partition} is out of range; allowed: 0 to {}",
                partition_count.saturating_sub(1)
            ))
        })?;
        sojourn_base::info!(peer = %peer.replica, partition = partition.0, "transferring a partition");
        Ok(OutgoingTransfer::new(
            self.context.local_replica.clone(),
            partition,
            self.context.config.transfer_chunk_bytes_max,
        ))
    }
}

impl ReplicationContext {
    /// Checks that the certificate belongs to a current member, and returns its replica ID. Used for streams
    /// that carry no `Caller` message.
    pub(super) fn authorize_certificate(&self, identity: &PeerIdentity) -> Result<ReplicaId, Status> {
        let PeerIdentity::Node { name, region } = identity else {
            return Err(Status::permission_denied(format!(
                "only nodes may forward requests, and {identity} is not a node"
            )));
        };
        let membership = self.membership();
        let mut matching_nodes =
            membership.nodes.values().filter(|node| node.name == *name && node.region == *region);
        // A removed node can have the same name and region as the node that replaced it.
        let member = matching_nodes.find(|node| node.state != NodeState::Removed);
        member.map(|node| node.replica).ok_or_else(|| {
            let epoch = membership.epoch;
            Status::failed_precondition(format!("{identity} is not a member as of epoch {epoch}"))
        })
    }
}

#[async_trait::async_trait]
impl ReplicationService for ReplicationRpcHandler {
    type LinkStream = ResponseStream<pb::Frame>;

    async fn link(
        &self,
        request: Request<Streaming<pb::Frame>>,
    ) -> Result<Response<Self::LinkStream>, Status> {
        let identity = peer_identity(&request)?;
        let shared = self.context.clone();
        let mut inbound = request.into_inner();
        let first = shared.with_connect_timeout(inbound.message()).await?;
        let description = hello::describe_peer(first.as_ref());
        let peer = check_hello(&shared.membership(), shared.local_origin.replica, first, &identity)
            .inspect_err(|refusal| match refusal {
                // The membership module logs this mismatch once. A warning here would repeat on every retry.
                PeerRejection::ClusterKey { .. } => {
                    sojourn_base::debug!(caller = %identity, %refusal, "rejected a replication link")
                }
                PeerRejection::Unknown { replica, .. } => {
                    sojourn_base::warn!(caller = %identity, %refusal, "rejected a replication link");
                    shared.sync_and_link_loss_reporter.layout_outdated(*replica);
                }
                _ => sojourn_base::warn!(caller = %identity, %refusal, "rejected a replication link"),
            })?;
        shared.record_dial_from(peer.replica);
        let (mut pending_link, frames) = shared.new_pending_link(peer.replica, peer.replica);
        pending_link.peer = description;
        let task_shared = shared.clone();
        shared.spawn("replication.link", async move {
            task_shared.run_link(peer, pending_link, inbound).await;
        });
        Ok(Response::new(Box::pin(frames.map(Ok))))
    }

    async fn fetch(&self, request: Request<pb::FetchRequest>) -> Result<Response<pb::FetchResponse>, Status> {
        let identity = peer_identity(&request)?;
        let pb::FetchRequest { caller, keys, heads } = request.into_inner();
        let peer = self.authorize_caller(caller.as_ref(), &identity)?;
        self.context.record_dial_from(peer.replica);
        let is_probe = keys.is_empty();
        if !is_probe {
            self.context.check_not_rebuilding()?;
        }
        if keys.len() > fetch::KEYS_PER_FETCH_MAX {
            let message = format!(
                "the request has {} keys, but the limit is {}",
                keys.len(),
                fetch::KEYS_PER_FETCH_MAX
            );
            return Err(Status::invalid_argument(message));
        }
        let keys = keys.into_iter().map(|key| <[u8; 16]>::try_from(&key[..]).map(Key).map_err(|_| key.len()));
        let keys: Vec<Key> = keys.collect::<Result<_, _>>().map_err(|length| {
            Status::invalid_argument(format!("a key is {length} bytes long instead of 16"))
        })?;
        let shared = &self.context;
        let bytes_max = shared.grpc_message_bytes_max() / 2;
        let scope = if heads { FetchScope::Head } else { FetchScope::State };
        let answer =
            fetch::serve_fetch_request(&*shared.local_replica, &shared.membership, keys, scope, bytes_max)
                .await;
        let mut answer = answer.map_err(|error| Status::unavailable(error.to_string()))?;
        // If its peer port is blocked, a node may have no working link on which to learn this.
        answer.caller_is_excluded = is_probe
            && shared.state.lock().core.in_sync().nodes_excluded_by_majority().contains(&peer.replica);
        shared.sent_byte_counters.record_sent_repair_message(&answer);
        Ok(Response::new(answer))
    }

    type TransferStream = ResponseStream<pb::TransferChunk>;

    async fn transfer(
        &self,
        request: Request<pb::TransferRequest>,
    ) -> Result<Response<Self::TransferStream>, Status> {
        let identity = peer_identity(&request)?;
        let pb::TransferRequest { caller, partition } = request.into_inner();
        let outgoing = self.begin_outgoing_transfer(caller.as_ref(), &identity, partition)?;
        Ok(Response::new(Box::pin(self.context.stream_partition_transfer_chunks(outgoing, None))))
    }

    type ReconcileStream = ResponseStream<pb::TransferChunk>;

    async fn reconcile(
        &self,
        request: Request<Streaming<pb::ReconcileRequest>>,
    ) -> Result<Response<Self::ReconcileStream>, Status> {
        let identity = peer_identity(&request)?;
        let mut requests = request.into_inner();
        let first = self.context.with_connect_timeout(requests.message()).await?.unwrap_or_default();
        let mut outgoing = self.begin_outgoing_transfer(first.caller.as_ref(), &identity, first.partition)?;
        outgoing
            .handle_reconcile_request(&first)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok(Response::new(Box::pin(self.context.stream_partition_transfer_chunks(outgoing, Some(requests)))))
    }

    type ForwardStream = ResponseStream<PipelineResponse>;

    async fn forward(
        &self,
        request: Request<Streaming<PipelineRequest>>,
    ) -> Result<Response<Self::ForwardStream>, Status> {
        let identity = peer_identity(&request)?;
        self.context.authorize_certificate(&identity)?;
        Ok(Response::new(self.forward_handler.answer(request.into_inner().boxed(), true)))
    }
    type KeysStream = ResponseStream<pb::KeyResponses>;

    async fn keys(
        &self,
        request: Request<Streaming<pb::KeyRequests>>,
    ) -> Result<Response<Self::KeysStream>, Status> {
        self.context.authorize_certificate(&peer_identity(&request)?)?;
        Ok(Response::new(self.context.serve_redis_key_requests(request.into_inner())?))
    }

    async fn broadcast(
        &self,
        request: Request<pb::BroadcastRequest>,
    ) -> Result<Response<pb::BroadcastResponse>, Status> {
        let identity = peer_identity(&request)?;
        let request = request.into_inner();
        self.authorize_caller(request.caller.as_ref(), &identity)?;
        self.context.deliver_legacy_broadcasts(request).await;
        Ok(Response::new(pb::BroadcastResponse {}))
    }
}
