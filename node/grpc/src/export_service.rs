//! Implements `sojourn.export.v1.ExportService`.

use std::sync::Arc;

use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use sojourn_proto::export::v1 as pb;
use sojourn_proto::export::v1::export_service_server::ExportService;
use sojourn_service::internal::RecordExportService;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use super::handler::RequestHandler;
use super::stall_timeout::with_stall_timeout;
use super::status::Failure;
use super::timeout::request_timeout;

pub(super) struct ExportServiceImpl {
    pub(super) handler: Arc<RequestHandler>,
    pub(super) exports: Arc<RecordExportService>,
    /// Ends the open streams when it is canceled.
    pub(super) shutdown_token: CancellationToken,
}

#[tonic::async_trait]
impl ExportService for ExportServiceImpl {
    type ExportStream = BoxStream<'static, Result<pb::ExportChunk, Status>>;

    async fn export(
        &self,
        request: Request<pb::ExportRequest>,
    ) -> Result<Response<Self::ExportStream>, Status> {
        let permit = self.handler.authorize(request.extensions(), request.get_ref())?;
        let chunks = self.exports.export(permit, request.into_inner()).await.map_err(Failure::into_status)?;
        let until_stopped =
            chunks.map_err(Failure::into_status).take_until(self.shutdown_token.clone().cancelled_owned());
        let spawn = &*self.handler.coordinator.env.spawn;
        Ok(Response::new(Box::pin(with_stall_timeout(until_stopped, spawn))))
    }

    async fn list_namespaces(
        &self,
        request: Request<pb::ListNamespacesRequest>,
    ) -> Result<Response<pb::ListNamespacesResponse>, Status> {
        let permit = self.handler.authorize(request.extensions(), request.get_ref())?;
        let listed = self.exports.list_namespaces(&permit, request.into_inner()).await;
        listed.map(Response::new).map_err(Failure::into_status)
    }

    async fn import(
        &self,
        request: Request<pb::ImportRequest>,
    ) -> Result<Response<pb::ImportResponse>, Status> {
        let permit = self.handler.authorize(request.extensions(), request.get_ref())?;
        let timeout = request_timeout(request.metadata())?;
        let imported = self.exports.import(&permit, request.into_inner(), timeout).await;
        imported.map(Response::new).map_err(Failure::into_status)
    }
}
