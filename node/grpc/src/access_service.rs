//! Implements `sojourn.access.v1.AccessService`.

use std::sync::Arc;

use sojourn_base::transport::PeerConnection;
use sojourn_proto::access::v1 as pb;
use sojourn_proto::access::v1::access_service_server::AccessService;
use sojourn_service::access::Caller;
use sojourn_service::internal::AccessRuleService;
use sojourn_service::internal::Method;
use sojourn_service::service::RequestPermit;
use tonic::{Request, Response, Status};

use crate::access::RequiresGrant;
use crate::handler::RequestHandler;
use crate::status::Failure;
use crate::timeout;

pub(super) struct AccessServiceImpl {
    pub(super) handler: Arc<RequestHandler>,
    pub(super) rules: Arc<AccessRuleService>,
}

/// Generates the methods. Each needs its role in all namespaces. A name in parentheses passes the caller's certificate.
macro_rules! unary {
    ($($name:literal $method:ident $(($certificate:ident))?: $request:ident -> $response:ident;)*) => {
        $(impl RequiresGrant for pb::$request {
            fn authorize(&self, caller: &Caller) -> Result<RequestPermit<'static>, Failure> {
                let method = const { Method::grpc(concat!("/sojourn.access.v1.AccessService/", $name)) };
                RequestPermit::for_method(caller, method, "*").map(RequestPermit::into_owned)
            }
        })*

        #[tonic::async_trait]
        impl AccessService for AccessServiceImpl {
            $(async fn $method(&self, request: Request<pb::$request>) -> Result<Response<pb::$response>, Status> {
                let (metadata, extensions, message) = request.into_parts();
                let timeout = timeout::request_timeout(&metadata)?;
                let permit = self.handler.authorize(&extensions, &message)?;
                $(let $certificate = extensions.get().and_then(PeerConnection::certificate);)?
                self.rules.$method(&permit, $($certificate,)? message, timeout).await.map(Response::new).map_err(Failure::into_status)
            })*
        }
    };
}

unary! {
    "CreateApiKey" create_api_key: CreateApiKeyRequest -> ChangeResponse;
    "RevokeApiKey" revoke_api_key: RevokeApiKeyRequest -> ChangeResponse;
    "ListApiKeys" list_api_keys: ListApiKeysRequest -> ListApiKeysResponse;
    "RevokeCertificate" revoke_certificate(caller): RevokeCertificateRequest -> ChangeResponse;
    "ListCertificates" list_certificates: ListCertificatesRequest -> ListCertificatesResponse;
    "SetGrants" set_grants: SetGrantsRequest -> ChangeResponse;
    "ListGrants" list_grants: ListGrantsRequest -> ListGrantsResponse;
    "SetRedisRule" set_redis_rule: SetRedisRuleRequest -> ChangeResponse;
    "ListRedisRules" list_redis_rules: ListRedisRulesRequest -> ListRedisRulesResponse;
    "ExportAccessRules" export_access_rules: ExportAccessRulesRequest -> AccessRulesSnapshot;
    "ImportAccessRules" import_access_rules(caller): AccessRulesSnapshot -> ImportAccessRulesResponse;
}
