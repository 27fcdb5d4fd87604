//! Implements `sojourn.export.v1.ExportService`, which exports and imports a namespace's records.

mod give;
mod tag;
mod take;
mod tombstone;

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{Stream, StreamExt};
use sojourn_proto::export::v1 as pb;
use sojourn_proto::export::v1::export_service_server::ExportService;
use sojourn_service::coordinator::Deadline;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use self::give::Giver;
use self::tag::Tagger;
use super::access::{RequiresGrant, Seen, while_granted};
use super::handler::Handler;
use super::stalled::unless_stalled;
use super::status::{Failure, Reason};
use super::timeout;

/// The maximum number of concurrent exports and imports on a node. The limit is low because they are rare and
/// each one buffers records in memory.
const TRANSFERS_MAX: usize = 8;

/// The implementation of the gRPC `ExportService`.
pub(super) struct Exports {
    handler: Arc<Handler>,
    tagger: Arc<Tagger>,
    transfers: Arc<Semaphore>,
    stopping: CancellationToken,
}

impl Exports {
    /// Creates the service. Export streams end when `stopping` is canceled.
    #[must_use]
    pub(super) fn new(handler: Arc<Handler>, stopping: CancellationToken) -> Self {
        let tagger = Arc::new(Tagger::new(&handler.key_secret));
        Self { handler, tagger, transfers: Arc::new(Semaphore::new(TRANSFERS_MAX)), stopping }
    }

    fn lineage(&self) -> Result<[u8; 16], Failure> {
        let unknown = || {
            Failure::new(
                Reason::NotReady,
                "this node has not yet learned which node bootstrapped the cluster",
            )
        };
        tag::lineage(&self.handler.coordinator.router.membership()).ok_or_else(unknown)
    }

    fn slot(&self) -> Result<tokio::sync::OwnedSemaphorePermit, Failure> {
        self.transfers.clone().try_acquire_owned().map_err(|_| {
            Failure::new(
                Reason::Overloaded,
                "this node has reached its limit of 8 concurrent exports and imports",
            )
        })
    }

    fn begin(&self, request: pb::ExportRequest) -> Result<Giver, Failure> {
        let slot = self.slot()?;
        Giver::new(self.handler.clone(), self.tagger.clone(), self.lineage()?, request, slot)
    }

    async fn list(&self, request: pb::ListNamespacesRequest) -> Result<pb::ListNamespacesResponse, Failure> {
        let _slot = self.slot()?;
        let partition = give::partition(&self.handler, request.partition)?;
        self.handler.holds(partition)?;
        let census = self.handler.count(partition, give::after(&request.after_key)?).await?;
        Ok(pb::ListNamespacesResponse {
            live_records: census.live.into_iter().collect(),
            ended_records: census.ended.into_iter().collect(),
            rest_after_key: census.rest_after.map(|key| Bytes::copy_from_slice(&key.0)).unwrap_or_default(),
        })
    }

    async fn take(
        &self,
        request: pb::ImportRequest,
        deadline: Deadline,
    ) -> Result<pb::ImportResponse, Failure> {
        let _slot = self.slot()?;
        self.handler.take(&self.tagger, self.lineage()?, request, deadline).await
    }
}

#[tonic::async_trait]
impl ExportService for Exports {
    type ExportStream = Pin<Box<dyn Stream<Item = Result<pb::ExportChunk, Status>> + Send>>;

    async fn export(
        &self,
        request: Request<pb::ExportRequest>,
    ) -> Result<Response<Self::ExportStream>, Status> {
        let caller = self.handler.caller(request.extensions());
        let request = request.into_inner();
        let permit = request.permit(&caller).map_err(Failure::into_status)?;
        let giver = self.handler.service.execute_transfer(&permit, async { self.begin(request) }).await;
        let giver = giver.map_err(Failure::into_status)?;
        let chunks = futures::stream::try_unfold(giver, |mut giver| async move {
            let chunk = giver.next().await.map_err(Failure::into_status)?;
            Ok(chunk.map(|chunk| (chunk, giver)))
        });
        let until_stopped = while_granted(chunks, permit).take_until(self.stopping.clone().cancelled_owned());
        let spawn = &*self.handler.coordinator.env.spawn;
        Ok(Response::new(Box::pin(unless_stalled(until_stopped, spawn))))
    }

    async fn list_namespaces(
        &self,
        request: Request<pb::ListNamespacesRequest>,
    ) -> Result<Response<pb::ListNamespacesResponse>, Status> {
        let caller = self.handler.caller(request.extensions());
        let request = request.into_inner();
        let permit = request.permit(&caller).map_err(Failure::into_status)?;
        let listed = self.handler.service.execute_transfer(&permit, self.list(request)).await;
        listed.map(|listed| Response::new(listed.seen_by(&caller))).map_err(Failure::into_status)
    }

    async fn import(
        &self,
        request: Request<pb::ImportRequest>,
    ) -> Result<Response<pb::ImportResponse>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let caller = self.handler.caller(&extensions);
        let permit = message.permit(&caller).map_err(Failure::into_status)?;
        let timeout = timeout::timeout(&metadata)?;
        let taken =
            self.handler.service.execute(&permit, timeout, |deadline| self.take(message, deadline)).await;
        taken.map(Response::new).map_err(Failure::into_status)
    }
}
