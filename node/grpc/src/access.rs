//! Defines the grant that each gRPC request requires, and filters responses by the client's grants.

use sojourn_proto::{directory, export, feed, token};
use sojourn_service::access::Caller;
use sojourn_service::internal::Method;
use sojourn_service::service::RequestPermit;
use tonic::{Extensions, Status};

use super::handler::RequestHandler;
use super::status::Failure;

/// A gRPC request that may run only after a check of the client's access rights (grants).
pub(super) trait RequiresGrant {
    /// Checks that `caller` may send this request. Returns a permit, which proves to the request service that
    /// the request was authorized.
    ///
    /// # Errors
    /// Fails if the client lacks the required access right, or exceeds its rate limit.
    fn authorize(&self, caller: &Caller) -> Result<RequestPermit<'static>, Failure>;
}

impl RequestHandler {
    /// Identifies the sender of `message`, and obtains the permit for it.
    pub(super) fn authorize(
        &self,
        extensions: &Extensions,
        message: &impl RequiresGrant,
    ) -> Result<RequestPermit<'static>, Status> {
        message
            .authorize(&self.identify_caller(extensions)?)
            .inspect_err(|failure| self.request_service.count_rejection(failure))
            .map_err(Failure::into_status)
    }
}

/// A response that may mention namespaces which the client is not allowed to see.
pub(super) trait FilterNamespacesByGrants: Sized {
    /// Removes from this response the namespaces for which the caller has no grant. The default
    /// implementation removes nothing.
    fn remove_unauthorized_namespaces(self, _: &Caller) -> Self {
        self
    }
}

macro_rules! with_role {
    ($($method:literal: $request:ty;)*) => {$(
        impl RequiresGrant for $request {
            fn authorize(&self, caller: &Caller) -> Result<RequestPermit<'static>, Failure> {
                let method = const { Method::grpc($method) };
                RequestPermit::for_method(caller, method, &self.namespace).map(RequestPermit::into_owned)
            }
        }
    )*};
}

with_role! {
    "/sojourn.directory.v1.DirectoryService/ListSessions": directory::v1::ListSessionsRequest;
    "/sojourn.directory.v1.DirectoryService/EndSession": directory::v1::EndSessionRequest;
    "/sojourn.directory.v1.DirectoryService/EndAllSessions": directory::v1::EndAllSessionsRequest;
    "/sojourn.directory.v1.DirectoryService/EndNamespace": directory::v1::EndNamespaceRequest;
    "/sojourn.directory.v1.DirectoryService/GetPolicy": directory::v1::GetPolicyRequest;
    "/sojourn.directory.v1.DirectoryService/SetPolicy": directory::v1::SetPolicyRequest;
    "/sojourn.directory.v1.ErasureService/ErasePrincipal": directory::v1::ErasePrincipalRequest;
    "/sojourn.directory.v1.ErasureService/GetErasureReceipt": directory::v1::GetErasureReceiptRequest;
    "/sojourn.directory.v1.AdoptionService/IssueLoginProof": directory::v1::IssueLoginProofRequest;
    "/sojourn.directory.v1.AdoptionService/CheckPreviousSession": directory::v1::CheckPreviousSessionRequest;
    "/sojourn.feed.v1.FeedService/Watch": feed::v1::WatchRequest;
    "/sojourn.feed.v1.ExplainService/Explain": feed::v1::ExplainRequest;
    "/sojourn.token.v1.TokenService/Mint": token::v1::MintRequest;
    "/sojourn.token.v1.TokenService/Refresh": token::v1::RefreshRequest;
    "/sojourn.token.v1.TokenService/Introspect": token::v1::IntrospectRequest;
    "/sojourn.export.v1.ExportService/Export": export::v1::ExportRequest;
    "/sojourn.export.v1.ExportService/Import": export::v1::ImportRequest;
    "/sojourn.export.v1.BackupService/ReportBackup": export::v1::ReportBackupRequest;
}

/// Implements `RequiresGrant` for request types that have no namespace field. These requests require no
/// particular role, so every client that has some grant may send them. If the response lists namespaces,
/// [`FilterNamespacesByGrants`] removes those that the client may not see.
macro_rules! without_role {
    ($($method:literal: $request:ty;)*) => {$(
        impl RequiresGrant for $request {
            fn authorize(&self, caller: &Caller) -> Result<RequestPermit<'static>, Failure> {
                RequestPermit::with_rate_limit_check_only(caller, $method).map(RequestPermit::into_owned)
            }
        }
    )*};
}

without_role! {
    "/sojourn.export.v1.ExportService/ListNamespaces": export::v1::ListNamespacesRequest;
    "/sojourn.export.v1.BackupService/GetBackupInfo": export::v1::GetBackupInfoRequest;
    "/sojourn.directory.v1.DirectoryService/Receipt": directory::v1::ReceiptRequest;
    "/sojourn.directory.v1.DirectoryService/ListPolicies": directory::v1::ListPoliciesRequest;
    "/sojourn.token.v1.TokenService/GetKeys": token::v1::GetKeysRequest;
}

impl FilterNamespacesByGrants for directory::v1::ListSessionsResponse {}
impl FilterNamespacesByGrants for directory::v1::EndSessionResponse {}
impl FilterNamespacesByGrants for directory::v1::EndAllSessionsResponse {}
impl FilterNamespacesByGrants for directory::v1::EndNamespaceResponse {}
impl FilterNamespacesByGrants for directory::v1::ReceiptResponse {}
impl FilterNamespacesByGrants for directory::v1::GetPolicyResponse {}
impl FilterNamespacesByGrants for directory::v1::SetPolicyResponse {}

impl FilterNamespacesByGrants for directory::v1::ListPoliciesResponse {
    fn remove_unauthorized_namespaces(mut self, caller: &Caller) -> Self {
        self.policies.retain(|policy| caller.can_see_namespace(&policy.namespace));
        self
    }
}
