//! Identifies the sender of a gRPC request.

use sojourn_base::security::PeerIdentity;
use sojourn_service::access::Caller;
use tonic::{Extensions, Request, Status};

use super::handler::RequestHandler;
use super::status::Failure;

/// The request extension that marks this process's own requests. Clients cannot set extensions.
#[derive(Clone, Copy)]
struct InternalRequest;

/// An interceptor for services that only this process can reach. It exempts their requests from grants and limits.
pub(super) fn mark_as_internal(mut request: Request<()>) -> Result<Request<()>, Status> {
    request.extensions_mut().insert(InternalRequest);
    Ok(request)
}

impl RequestHandler {
    /// Returns the sender of a request, as identified by its TLS certificate or API key.
    pub(super) fn identify_caller(&self, extensions: &Extensions) -> Result<Caller, Status> {
        match (extensions.get::<PeerIdentity>(), extensions.get::<InternalRequest>()) {
            (Some(identity), _) => Ok(self.access_control.caller_for_peer(identity)),
            // The console names the operator for whom it acts.
            (None, Some(InternalRequest)) => Ok(extensions
                .get::<Caller>()
                .cloned()
                .unwrap_or_else(|| self.access_control.internal_caller())),
            (None, None) => self.access_control.anonymous_caller().map_err(Failure::into_status),
        }
    }
}
