//! Implements `sojourn.directory.v1.DirectoryService`.

use std::sync::Arc;

use sojourn_proto::directory::v1 as pb;
use sojourn_proto::directory::v1::directory_service_server::DirectoryService;
use tonic::{Request, Response, Status};

use super::super::handler::RequestHandler;
use super::super::timeout;
use crate::access::FilterNamespacesByGrants;
use crate::status::Failure;

/// The gRPC service that lists and revokes a user's sessions, and manages namespace policies.
pub(crate) struct DirectoryServiceImpl {
    handler: Arc<RequestHandler>,
}

impl DirectoryServiceImpl {
    pub(crate) fn new(handler: Arc<RequestHandler>) -> Self {
        Self { handler }
    }
}

/// Generates the methods of `DirectoryService`. Each method authorizes the request and runs its handler. It
/// then filters the response down to the namespaces that the caller may see.
macro_rules! unary {
    ($($method:ident: $request:ident -> $response:ident by $handler:ident $(with $permit:ident)?;)*) => {
        #[tonic::async_trait]
        impl DirectoryService for DirectoryServiceImpl {
            $(async fn $method(
                &self,
                request: Request<pb::$request>,
            ) -> Result<Response<pb::$response>, Status> {
                let (metadata, extensions, message) = request.into_parts();
                let timeout = timeout::request_timeout(&metadata)?;
                let permit = self.handler.authorize(&extensions, &message)?;
                $(let $permit = &permit;)?
                let serve = |deadline| self.handler.$handler($($permit,)? message, deadline);
                let response = self.handler.request_service.run_with_admission_and_audit(&permit, timeout, serve).await;
                response.map(|response| Response::new(response.remove_unauthorized_namespaces(permit.caller()))).map_err(Failure::into_status)
            })*
        }
    };
}

unary! {
    list_sessions: ListSessionsRequest -> ListSessionsResponse by list_sessions;
    end_session: EndSessionRequest -> EndSessionResponse by revoke_principal_session;
    end_all_sessions: EndAllSessionsRequest -> EndAllSessionsResponse by revoke_all_sessions_of_principal with permit;
    end_namespace: EndNamespaceRequest -> EndNamespaceResponse by revoke_namespace;
    receipt: ReceiptRequest -> ReceiptResponse by get_user_logout_status_by_region;
    get_policy: GetPolicyRequest -> GetPolicyResponse by get_policy;
    set_policy: SetPolicyRequest -> SetPolicyResponse by set_policy with permit;
    list_policies: ListPoliciesRequest -> ListPoliciesResponse by list_policies;
}
