//! Implements `sojourn.directory.v1.AdoptionService`.

use std::sync::Arc;

use sojourn_proto::directory::v1 as pb;
use sojourn_proto::directory::v1::adoption_service_server::AdoptionService;
use tonic::{Request, Response, Status};

use crate::handler::RequestHandler;
use crate::status::Failure;
use crate::{convert, timeout};

pub(crate) struct AdoptionServiceImpl {
    pub(crate) handler: Arc<RequestHandler>,
}

#[tonic::async_trait]
impl AdoptionService for AdoptionServiceImpl {
    async fn issue_login_proof(
        &self,
        request: Request<pb::IssueLoginProofRequest>,
    ) -> Result<Response<pb::IssueLoginProofResponse>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let timeout = timeout::request_timeout(&metadata)?;
        let permit = self.handler.authorize(&extensions, &message)?;
        let service = &self.handler.request_service;
        let issue = |_| service.issue_login_proof(&permit, &message.principal);
        let proof = service.run_with_admission_and_audit(&permit, timeout, issue).await;
        Ok(Response::new(pb::IssueLoginProofResponse { login_proof: proof.map_err(Failure::into_status)? }))
    }

    async fn check_previous_session(
        &self,
        request: Request<pb::CheckPreviousSessionRequest>,
    ) -> Result<Response<pb::CheckPreviousSessionResponse>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let timeout = timeout::request_timeout(&metadata)?;
        let permit = &self.handler.authorize(&extensions, &message)?;
        let service = &self.handler.request_service;
        let check = |_| async move {
            let content = convert::decode_changes(&message.changes.unwrap_or_default())?.changes;
            service.check_previous_session(permit, &message.session_id, content, &message.login_proof).await
        };
        let proof = service.run_with_admission_and_audit(permit, timeout, check).await;
        Ok(Response::new(pb::CheckPreviousSessionResponse {
            renewal_proof: proof.map_err(Failure::into_status)?,
        }))
    }
}
