//! Admission control for the gRPC port.

use std::sync::Arc;

use futures::future::BoxFuture;
use sojourn_base::internal::CertificateInfo;
use sojourn_base::security::PeerIdentity;
use sojourn_base::status::Failure;
use sojourn_base::transport::{AdmissionPolicy, ClientBufferBudget, ConnectionMemoryAccount};
use sojourn_grpc::internal::timeout_from_headers;
use sojourn_membership::MembershipWatch;
use sojourn_service::access::AccessControl;
use sojourn_service::internal::admission::Lane;
use sojourn_service::service::SessionRequestService;
use tonic::codegen::http::HeaderMap;

/// The buffer memory that each gRPC connection may always use, in bytes. This amount covers the streams that
/// the client library normally opens. Any excess counts against a limit that all clients share.
const BASE_BUFFER_BYTES_PER_CONNECTION: usize = 1 << 20;

/// Decides who may use the gRPC port. Other nodes are checked against the cluster membership, and clients
/// against the grants file.
pub(crate) struct GrpcAdmissionControl {
    pub(crate) service: Arc<SessionRequestService>,
    pub(crate) membership: MembershipWatch,
    pub(crate) access_control: Arc<AccessControl>,
    pub(crate) client_buffer_budget: Arc<ClientBufferBudget>,
}

impl AdmissionPolicy for GrpcAdmissionControl {
    fn is_removed(&self, caller: &PeerIdentity) -> bool {
        self.membership.is_removed(caller)
    }

    fn may_call(&self, caller: &PeerIdentity, path: &str) -> Result<(), Failure> {
        self.access_control.check_method_access(caller, path)
    }

    fn wait_for_turn(
        &self,
        path: &str,
        headers: &HeaderMap,
    ) -> Option<BoxFuture<'static, Result<(), Failure>>> {
        let lane = Lane::for_method(path)?;
        let timeout = timeout_from_headers(headers);
        let service = self.service.clone();
        Some(Box::pin(async move { service.wait_for_turn(lane, timeout).await }))
    }

    fn report_revoked_certificate(&self, certificate: &CertificateInfo, path: &str) {
        self.access_control.audit_revoked_certificate(certificate, path);
    }

    fn connections_max(&self, caller: &PeerIdentity) -> Option<u32> {
        self.access_control.connections_max(caller)
    }

    fn removed(&self, caller: &PeerIdentity) -> BoxFuture<'static, ()> {
        let PeerIdentity::Client { name } = caller.clone() else { return self.membership.removed(caller) };
        let access = self.access_control.clone();
        Box::pin(async move { access.wait_until_grants_revoked(&name).await })
    }

    fn start_tracking_connection_memory(&self, caller: &PeerIdentity) -> Option<ConnectionMemoryAccount> {
        matches!(caller, PeerIdentity::Client { .. })
            .then(|| self.client_buffer_budget.register_connection(BASE_BUFFER_BYTES_PER_CONNECTION))
    }
}
