//! Implements `sojourn.export.v1.BackupService`.

use std::sync::Arc;

use sojourn_proto::export::v1 as pb;
use sojourn_proto::export::v1::backup_service_server::BackupService;
use sojourn_service::internal::RecordExportService;
use tonic::{Request, Response, Status};

use super::handler::RequestHandler;
use super::status::Failure;
use super::timeout::request_timeout;

pub(super) struct BackupServiceImpl {
    pub(super) handler: Arc<RequestHandler>,
    pub(super) exports: Arc<RecordExportService>,
}

#[tonic::async_trait]
impl BackupService for BackupServiceImpl {
    async fn get_backup_info(
        &self,
        request: Request<pb::GetBackupInfoRequest>,
    ) -> Result<Response<pb::GetBackupInfoResponse>, Status> {
        let permit = self.handler.authorize(request.extensions(), request.get_ref())?;
        let mut info = self.exports.backup_scope(&permit).map_err(Failure::into_status)?;
        let lags = self.handler.encode_revocation_lags().into_iter();
        info.revocation_lags_ms = lags.filter_map(|lag| Some((lag.region, lag.age_ms?))).collect();
        Ok(Response::new(info))
    }

    async fn report_backup(
        &self,
        request: Request<pb::ReportBackupRequest>,
    ) -> Result<Response<pb::ReportBackupResponse>, Status> {
        let permit = self.handler.authorize(request.extensions(), request.get_ref())?;
        let timeout = request_timeout(request.metadata())?;
        let reported = self.exports.report_backup(&permit, request.get_ref().began_at_ms, timeout).await;
        reported.map(|()| Response::new(pb::ReportBackupResponse {})).map_err(Failure::into_status)
    }
}
