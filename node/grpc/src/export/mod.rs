//! Implements `sojourn.export.v1.ExportService`, which exports and imports a namespace's records.

mod exporter;
mod importer;
mod tag;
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

use self::exporter::PartitionExporter;
use self::tag::RecordAuthenticator;
use super::access::{FilterNamespacesByGrants, RequiresGrant, end_stream_when_grant_removed};
use super::handler::RequestHandler;
use super::stall_timeout::with_stall_timeout;
use super::status::{Failure, Reason};
use super::timeout;

/// The maximum number of concurrent exports and imports on a node. The limit is low because they are rare and
/// each one buffers records in memory.
const CONCURRENT_EXPORTS_AND_IMPORTS_MAX: usize = 8;

/// The implementation of the gRPC `ExportService`.
pub(super) struct ExportServiceImpl {
    handler: Arc<RequestHandler>,
    record_authenticator: Arc<RecordAuthenticator>,
    concurrency_limiter: Arc<Semaphore>,
    shutdown_token: CancellationToken,
}

impl ExportServiceImpl {
    /// Creates the service. Export streams end when `shutdown_token` is canceled.
    #[must_use]
    pub(super) fn new(handler: Arc<RequestHandler>, shutdown_token: CancellationToken) -> Self {
        let record_authenticator = Arc::new(RecordAuthenticator::new(&handler.cluster_secret));
        Self {
            handler,
            record_authenticator,
            concurrency_limiter: Arc::new(Semaphore::new(CONCURRENT_EXPORTS_AND_IMPORTS_MAX)),
            shutdown_token,
        }
    }

    fn local_cluster_instance_id(&self) -> Result<[u8; 16], Failure> {
        let unknown = || {
            Failure::new(
                Reason::NotReady,
                "this node has not yet learned which node bootstrapped the cluster",
            )
        };
        tag::cluster_instance_id(&self.handler.coordinator.router.membership()).ok_or_else(unknown)
    }

    fn acquire_concurrency_permit(&self) -> Result<tokio::sync::OwnedSemaphorePermit, Failure> {
        self.concurrency_limiter.clone().try_acquire_owned().map_err(|_| {
            Failure::new(
                Reason::Overloaded,
                "this node has reached its limit of 8 concurrent exports and imports",
            )
        })
    }

    fn start_export(&self, request: pb::ExportRequest) -> Result<PartitionExporter, Failure> {
        let slot = self.acquire_concurrency_permit()?;
        PartitionExporter::new(
            self.handler.clone(),
            self.record_authenticator.clone(),
            self.local_cluster_instance_id()?,
            request,
            slot,
        )
    }

    async fn count_records_by_namespace(
        &self,
        request: pb::ListNamespacesRequest,
    ) -> Result<pb::ListNamespacesResponse, Failure> {
        let _slot = self.acquire_concurrency_permit()?;
        let partition = exporter::decode_partition(&self.handler, request.partition)?;
        self.handler.require_local_partition(partition)?;
        let counts =
            self.handler.count_records(partition, exporter::decode_resume_key(&request.after_key)?).await?;
        Ok(pb::ListNamespacesResponse {
            live_records: counts.live_count_by_namespace.into_iter().collect(),
            ended_records: counts.expired_or_revoked_by_namespace.into_iter().collect(),
            rest_after_key: counts
                .resume_after_key
                .map(|key| Bytes::copy_from_slice(&key.0))
                .unwrap_or_default(),
        })
    }

    async fn run_import(
        &self,
        request: pb::ImportRequest,
        deadline: Deadline,
    ) -> Result<pb::ImportResponse, Failure> {
        let _slot = self.acquire_concurrency_permit()?;
        self.handler
            .import_records(&self.record_authenticator, self.local_cluster_instance_id()?, request, deadline)
            .await
    }
}

#[tonic::async_trait]
impl ExportService for ExportServiceImpl {
    type ExportStream = Pin<Box<dyn Stream<Item = Result<pb::ExportChunk, Status>> + Send>>;

    async fn export(
        &self,
        request: Request<pb::ExportRequest>,
    ) -> Result<Response<Self::ExportStream>, Status> {
        let caller = self.handler.identify_caller(request.extensions())?;
        let request = request.into_inner();
        let permit = request.authorize(&caller).map_err(Failure::into_status)?;
        let exporter = self
            .handler
            .request_service
            .open_response_stream_with_audit(&permit, async { self.start_export(request) })
            .await;
        let exporter = exporter.map_err(Failure::into_status)?;
        let chunks = futures::stream::try_unfold(exporter, |mut exporter| async move {
            let chunk = exporter.next_chunk().await.map_err(Failure::into_status)?;
            Ok(chunk.map(|chunk| (chunk, exporter)))
        });
        let until_stopped = end_stream_when_grant_removed(chunks, permit)
            .take_until(self.shutdown_token.clone().cancelled_owned());
        let spawn = &*self.handler.coordinator.env.spawn;
        Ok(Response::new(Box::pin(with_stall_timeout(until_stopped, spawn))))
    }

    async fn list_namespaces(
        &self,
        request: Request<pb::ListNamespacesRequest>,
    ) -> Result<Response<pb::ListNamespacesResponse>, Status> {
        let caller = self.handler.identify_caller(request.extensions())?;
        let request = request.into_inner();
        let permit = request.authorize(&caller).map_err(Failure::into_status)?;
        let listed = self
            .handler
            .request_service
            .open_response_stream_with_audit(&permit, self.count_records_by_namespace(request))
            .await;
        listed
            .map(|listed| Response::new(listed.remove_unauthorized_namespaces(&caller)))
            .map_err(Failure::into_status)
    }

    async fn import(
        &self,
        request: Request<pb::ImportRequest>,
    ) -> Result<Response<pb::ImportResponse>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let caller = self.handler.identify_caller(&extensions)?;
        let permit = message.authorize(&caller).map_err(Failure::into_status)?;
        let timeout = timeout::request_timeout(&metadata)?;
        let result = self
            .handler
            .request_service
            .run_with_admission_and_audit(&permit, timeout, |deadline| self.run_import(message, deadline))
            .await;
        result.map(Response::new).map_err(Failure::into_status)
    }
}
