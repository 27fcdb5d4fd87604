//! A request of a logged-in operator, which is checked against their grants and audited in their name.

use std::time::Duration;

use axum::http::HeaderMap;
use sojourn_base::status::Reason;
use sojourn_service::access::{Caller, Role};
use sojourn_service::internal::support::SupportService;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::error::{ConsoleError, login_required_error, node_starting_error, to_console_error};
use super::{Console, SharedConsole};

/// The timeout for the gRPC request that the console sends to carry out an operator's action.
const OPERATOR_ACTION_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct OperatorRequest<'c> {
    console: &'c Console,
    caller: Caller,
}

impl<'c> OperatorRequest<'c> {
    /// Checks the login, and resets its idle timeout.
    pub(super) fn new(console: &'c SharedConsole, headers: &HeaderMap) -> Result<Self, ConsoleError> {
        let console = console.get().ok_or_else(node_starting_error)?;
        Ok(Self { console, caller: console.login_registry.require_login(headers)?.caller() })
    }

    /// Checks the login without extending it, because the page also polls while it is unattended.
    pub(super) fn poll(console: &'c SharedConsole, headers: &HeaderMap) -> Result<Self, ConsoleError> {
        let console = console.get().ok_or_else(node_starting_error)?;
        let operator = console.login_registry.find_operator(headers).ok_or_else(login_required_error)?;
        Ok(Self { console, caller: operator.caller() })
    }

    pub(super) fn support(&self) -> Result<SupportService, ConsoleError> {
        let service = self.console.request_service.clone().ok_or_else(node_starting_error)?;
        Ok(SupportService::new(service, self.caller.clone()))
    }

    /// Returns this node's gRPC services if the operator has `role`. The gRPC port checks some roles before a request
    /// reaches these services, so the console must too.
    pub(super) fn grpc_services(
        &self,
        method: &str,
        role: Role,
        namespace: &str,
    ) -> Result<Routes, ConsoleError> {
        self.caller.require_role(method, role, namespace)?;
        Ok(self.console.local_grpc_services.clone())
    }

    /// Wraps `message` in a gRPC request from the operator.
    pub(super) fn grpc_request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(OPERATOR_ACTION_TIMEOUT);
        request.extensions_mut().insert(self.caller.clone());
        request
    }

    /// Sends a gRPC request that is not audited for other clients, and audits it as `method`.
    pub(super) async fn audit_lookup<T>(
        &self,
        method: &str,
        namespace: &str,
        lookup: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, ConsoleError> {
        let entry = self.caller.begin_audit(method, namespace)?;
        let result = lookup.await;
        let error_reason = result.as_ref().err().map(|status| {
            let reason = status.metadata().get(sojourn_proto::metadata::REASON);
            reason.and_then(|it| it.to_str().ok()).unwrap_or(Reason::Internal.as_str())
        });
        self.caller.finish_audit(entry, error_reason);
        result.map(Response::into_inner).map_err(to_console_error)
    }
}
