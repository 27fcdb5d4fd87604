//! Both sides of `sojourn.replication.v1.RedisPeerService`, which connects the Redis ports of a cluster.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use sojourn_model::session::ReplicaId;
use sojourn_proto::cluster::v1::InSyncStatus;
use sojourn_proto::replication::v1 as pb;
use sojourn_proto::replication::v1::redis_peer_service_client::RedisPeerServiceClient;
use sojourn_proto::replication::v1::redis_peer_service_server::{RedisPeerService, RedisPeerServiceServer};
use sojourn_storage::internal::PREVIOUS_DATA_FORMAT;
use tokio::sync::watch;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use super::service::peer_identity;
use super::{Replication, ReplicationContext};
use crate::broadcast::{ChannelKind, PubSubBroadcast};
use crate::neighbor_update::NeighborUpdate;

/// Timeout for one request to a peer. Requests to a peer are sent one at a time, which keeps the messages in order.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a pub/sub command waits for a neighbor. The region normally evicts a faulty one sooner.
pub const NEIGHBOR_WAIT_MAX: Duration = Duration::from_millis(1_500);

/// The Redis port's side of the service.
pub trait RedisPeerHandler: Send + Sync + 'static {
    /// Delivers a broadcast from any node of the cluster.
    fn handle_broadcast(&self, broadcast: PubSubBroadcast, kind: ChannelKind);

    /// Applies an update. Returns `false` if it does not continue the copy that this node has.
    fn handle_neighbor_update(&self, neighbor: ReplicaId, update: NeighborUpdate) -> bool;
}

/// Why a neighbor has not confirmed an update.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NeighborUpdateError {
    /// It has no Redis port, is still starting, or runs an earlier release.
    #[error("the neighbor does not accept updates")]
    Unsupported,
    /// It did not respond, or lacks the previous updates.
    #[error("the update failed")]
    Failed,
}

/// Shows when a peer has processed an item of an ordered queue.
pub struct Receipt {
    /// The queue's receiver.
    pub peer: ReplicaId,
    /// The position of the last processed item. It closes if the queue is discarded.
    pub progress: watch::Receiver<u64>,
    /// The item's position.
    pub position: u64,
}

fn excludes(status: &InSyncStatus, peer: ReplicaId) -> bool {
    status.excluded.iter().any(|node| node.replica_id == u32::from(peer.0))
}

impl Replication {
    /// Unstable. Creates the gRPC service that receives pub/sub messages and neighbor updates.
    #[doc(hidden)]
    #[must_use]
    pub fn redis_peer_service(&self) -> RedisPeerServiceServer<impl RedisPeerService + use<>> {
        RedisPeerServiceServer::new(RedisPeerRpcHandler { context: self.context.clone() })
    }

    /// Unstable. Sets the handler of that service. Replication keeps only a weak reference to it.
    #[doc(hidden)]
    pub fn set_redis_peer_handler(&self, handler: &Arc<impl RedisPeerHandler>) {
        let handler: Arc<dyn RedisPeerHandler> = handler.clone();
        self.context.redis_peer_handler.get_or_init(|| Arc::downgrade(&handler));
    }

    /// Unstable. Returns the address at which other nodes reach this one.
    #[doc(hidden)]
    #[must_use]
    pub fn local_peer_address(&self) -> Option<String> {
        self.context.find_member(self.context.local_origin.replica).map(|node| node.address)
    }

    /// Unstable. Returns the region's other nodes that have an open link.
    #[doc(hidden)]
    #[must_use]
    pub fn linked_neighbors(&self) -> Vec<ReplicaId> {
        let membership = self.context.membership();
        let region_of = |replica: ReplicaId| membership.nodes.get(&replica).map(|node| &node.region);
        let own_region = region_of(self.context.local_origin.replica);
        let mut peers = self.context.connected_peers();
        peers.retain(|peer| region_of(*peer) == own_region);
        peers
    }

    /// Unstable. Returns whether `neighbor` is outside the region's in-sync set.
    #[doc(hidden)]
    #[must_use]
    pub fn is_excluded(&self, neighbor: ReplicaId) -> bool {
        excludes(&self.context.in_sync_status_sender.borrow(), neighbor)
    }

    /// Unstable. Sends an update to a neighbor's Redis port.
    #[doc(hidden)]
    pub async fn update_neighbor(
        &self,
        neighbor: ReplicaId,
        update: NeighborUpdate,
    ) -> Result<(), NeighborUpdateError> {
        let mut client = self.context.redis_peer_client(neighbor).ok_or(NeighborUpdateError::Unsupported)?;
        match tokio::time::timeout(REQUEST_TIMEOUT, client.update_neighbor(update.encode())).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(status)) if status.code() == Code::Unimplemented => Err(NeighborUpdateError::Unsupported),
            _ => Err(NeighborUpdateError::Failed),
        }
    }

    /// Unstable. Returns a future that completes once each receipt's neighbor has processed its item or is excluded,
    /// and at the latest [`NEIGHBOR_WAIT_MAX`] after this call. Returns `None` if there is nothing to wait for.
    #[doc(hidden)]
    #[must_use]
    pub fn await_receipts(&self, mut receipts: Vec<Receipt>) -> Option<BoxFuture<'static, ()>> {
        receipts.retain(|it| *it.progress.borrow() < it.position && !self.is_excluded(it.peer));
        if receipts.is_empty() {
            return None;
        }
        let mut statuses = self.context.in_sync_status_sender.subscribe();
        let confirmed = tokio::time::timeout(NEIGHBOR_WAIT_MAX, async move {
            for Receipt { peer, mut progress, position } in receipts {
                tokio::select! {
                    biased;
                    _ = progress.wait_for(|processed| *processed >= position) => {}
                    _ = statuses.wait_for(|status| excludes(status, peer)) => {}
                }
            }
        });
        Some(Box::pin(async { _ = confirmed.await }))
    }
}

impl ReplicationContext {
    /// Returns `None` for a peer whose release is known to lack the service.
    pub(super) fn redis_peer_client(&self, peer: ReplicaId) -> Option<RedisPeerServiceClient<Channel>> {
        let data_format = self.state.lock().links.get(&peer).map(|link| link.peer_data_format);
        let node =
            self.find_member(peer).filter(|_| data_format.is_none_or(|it| it > PREVIOUS_DATA_FORMAT))?;
        Some(RedisPeerServiceClient::new(self.channel_to(&node)))
    }

    pub(super) fn redis_peer_handler(&self) -> Option<Arc<dyn RedisPeerHandler>> {
        self.redis_peer_handler.get().and_then(Weak::upgrade)
    }
}

struct RedisPeerRpcHandler {
    context: Arc<ReplicationContext>,
}

#[async_trait::async_trait]
impl RedisPeerService for RedisPeerRpcHandler {
    async fn publish(
        &self,
        request: Request<pb::PublishRequest>,
    ) -> Result<Response<pb::PublishResponse>, Status> {
        self.context.authorize_certificate(&peer_identity(&request)?)?;
        self.context.deliver_broadcasts(request.into_inner()).await;
        Ok(Response::new(pb::PublishResponse {}))
    }

    async fn update_neighbor(
        &self,
        request: Request<pb::UpdateNeighborRequest>,
    ) -> Result<Response<pb::UpdateNeighborResponse>, Status> {
        let neighbor = self.context.authorize_certificate(&peer_identity(&request)?)?;
        let handler = self.context.redis_peer_handler();
        let handler = handler.ok_or_else(|| Status::unimplemented("this node has no running Redis port"))?;
        let update = NeighborUpdate::decode(request.into_inner())
            .ok_or_else(|| Status::invalid_argument("a named master is malformed"))?;
        if !handler.handle_neighbor_update(neighbor, update) {
            return Err(Status::failed_precondition("the update does not continue this node's copy"));
        }
        Ok(Response::new(pb::UpdateNeighborResponse {}))
    }
}
