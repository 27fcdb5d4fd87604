//! Implements `sojourn.directory.v1.ErasureService`.

use std::sync::Arc;

use sojourn_proto::directory::v1 as pb;
use sojourn_proto::directory::v1::erasure_service_server::ErasureService;
use sojourn_service::coordinator::PrincipalName;
use tonic::{Request, Response, Status};

use crate::handler::RequestHandler;
use crate::status::Failure;
use crate::{convert, timeout};

pub(crate) struct ErasureServiceImpl {
    pub(crate) handler: Arc<RequestHandler>,
}

#[tonic::async_trait]
impl ErasureService for ErasureServiceImpl {
    async fn erase_principal(
        &self,
        request: Request<pb::ErasePrincipalRequest>,
    ) -> Result<Response<pb::ErasePrincipalResponse>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let timeout = timeout::request_timeout(&metadata)?;
        let permit = self.handler.authorize(&extensions, &message)?;
        let erase = |deadline| async move {
            let name = PrincipalName { namespace: &message.namespace, principal: &message.principal };
            let options = convert::decode_write_options(message.options)?;
            let mut response =
                self.handler.coordinator.erasures().erase_principal(name, options, deadline).await?;
            // The erasure has succeeded, so a failed inspection must not turn it into an error.
            if message.inspect_namespace {
                let estimate = self.handler.request_service.estimate_unerasable_sessions(name.namespace);
                response.sessions_without_user = estimate.await.unwrap_or_default();
            }
            Ok(response)
        };
        let response =
            self.handler.request_service.run_with_admission_and_audit(&permit, timeout, erase).await;
        response.map(Response::new).map_err(Failure::into_status)
    }

    async fn get_erasure_receipt(
        &self,
        request: Request<pb::GetErasureReceiptRequest>,
    ) -> Result<Response<pb::GetErasureReceiptResponse>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let timeout = timeout::request_timeout(&metadata)?;
        let permit = self.handler.authorize(&extensions, &message)?;
        let read =
            |_| self.handler.coordinator.erasures().erasure_receipt(&message.namespace, &message.token);
        let receipt = self.handler.request_service.run_with_admission_and_audit(&permit, timeout, read).await;
        Ok(Response::new(pb::GetErasureReceiptResponse {
            receipt: Some(receipt.map_err(Failure::into_status)?),
        }))
    }
}
