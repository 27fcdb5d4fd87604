//! The HTTP handlers for support requests. All parameters are in POST bodies, so that user names never appear in URLs.

use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use serde::Deserialize;
use sojourn_base::status::{Failure, Reason};
use sojourn_service::coordinator::PrincipalName;
use sojourn_service::internal::support::{LogoutProgress, SessionPage, SupportService, UserMatches};
use tonic::{Response, Status};

use super::actions::to_console_error;
use super::login::{ConsoleError, login_required_error, node_starting_error};
use super::{Console, SharedConsole};

#[derive(Deserialize)]
pub(super) struct FindUserParams {
    user: String,
}

#[derive(Deserialize)]
pub(super) struct UserParams {
    namespace: String,
    user: String,
}

#[derive(Deserialize)]
pub(super) struct PageParams {
    #[serde(flatten)]
    user: UserParams,
    #[serde(default)]
    offset: usize,
}

#[derive(Deserialize)]
pub(super) struct SessionParams {
    #[serde(flatten)]
    user: UserParams,
    reference: String,
}

#[derive(Deserialize)]
pub(super) struct WatchLogoutParams {
    token: String,
}

impl UserParams {
    pub(super) fn name(&self) -> PrincipalName<'_> {
        PrincipalName { namespace: &self.namespace, principal: &self.user }
    }
}

impl Console {
    pub(super) fn support(&self) -> Result<&SupportService, ConsoleError> {
        self.support.as_ref().ok_or_else(node_starting_error)
    }

    /// Checks the login without extending it, because the page also polls while it is unattended.
    pub(super) fn require_login_to_poll<'a>(
        console: &'a SharedConsole,
        headers: &HeaderMap,
    ) -> Result<&'a Self, ConsoleError> {
        let console = console.get().ok_or_else(node_starting_error)?;
        console.login_registry.has_valid_login(headers).then_some(console).ok_or_else(login_required_error)
    }

    /// Sends a gRPC request that is not audited for other clients, and audits it as `method`.
    pub(super) async fn audit_lookup<T>(
        &self,
        method: &str,
        namespace: &str,
        lookup: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, ConsoleError> {
        let support = self.support()?;
        let entry = support
            .begin_audit(method, namespace)
            .map_err(|failure| to_console_error(failure.into_status()))?;
        let result = lookup.await;
        let error_reason = result.as_ref().err().map(|status| {
            let reason = status.metadata().get(sojourn_proto::metadata::REASON);
            reason.and_then(|it| it.to_str().ok()).unwrap_or(Reason::Internal.as_str())
        });
        support.finish_audit(entry, error_reason);
        result.map(Response::into_inner).map_err(to_console_error)
    }
}

pub(super) async fn find_user(
    State(console): State<SharedConsole>,
    headers: HeaderMap,
    Json(params): Json<FindUserParams>,
) -> Result<Json<UserMatches>, ConsoleError> {
    let support = Console::require_operator_login(&console, &headers)?.support()?;
    respond(support.find_user(&params.user).await)
}

pub(super) async fn list_sessions(
    State(console): State<SharedConsole>,
    headers: HeaderMap,
    Json(params): Json<PageParams>,
) -> Result<Json<SessionPage>, ConsoleError> {
    let support = Console::require_operator_login(&console, &headers)?.support()?;
    respond(support.list_sessions(params.user.name(), params.offset).await)
}

pub(super) async fn end_session(
    State(console): State<SharedConsole>,
    headers: HeaderMap,
    Json(params): Json<SessionParams>,
) -> Result<Json<LogoutProgress>, ConsoleError> {
    let support = Console::require_operator_login(&console, &headers)?.support()?;
    respond(support.end_session(params.user.name(), &params.reference).await)
}

pub(super) async fn end_all_sessions(
    State(console): State<SharedConsole>,
    headers: HeaderMap,
    Json(params): Json<UserParams>,
) -> Result<Json<LogoutProgress>, ConsoleError> {
    let support = Console::require_operator_login(&console, &headers)?.support()?;
    respond(support.end_all_sessions(params.name()).await)
}

pub(super) async fn watch_logout(
    State(console): State<SharedConsole>,
    headers: HeaderMap,
    Json(params): Json<WatchLogoutParams>,
) -> Result<Json<LogoutProgress>, ConsoleError> {
    let console = Console::require_login_to_poll(&console, &headers)?;
    respond(console.support()?.watch_logout(&params.token).await)
}

pub(super) fn respond<T>(result: Result<T, Failure>) -> Result<Json<T>, ConsoleError> {
    result.map(Json).map_err(|failure| to_console_error(failure.into_status()))
}
