//! The HTTP handlers for support requests. All parameters are in POST bodies, so that user names never appear in URLs.

use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use serde::Deserialize;
use sojourn_base::status::Failure;
use sojourn_service::coordinator::PrincipalName;
use sojourn_service::internal::support::{LogoutProgress, SessionPage, UserMatches};

use super::SharedConsole;
use super::error::ConsoleError;
use super::operator::OperatorRequest;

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

pub(super) async fn find_user(
    State(console): State<SharedConsole>,
    headers: HeaderMap,
    Json(params): Json<FindUserParams>,
) -> Result<Json<UserMatches>, ConsoleError> {
    let support = OperatorRequest::new(&console, &headers)?.support()?;
    respond(support.find_user(&params.user).await)
}

pub(super) async fn list_sessions(
    State(console): State<SharedConsole>,
    headers: HeaderMap,
    Json(params): Json<PageParams>,
) -> Result<Json<SessionPage>, ConsoleError> {
    let support = OperatorRequest::new(&console, &headers)?.support()?;
    respond(support.list_sessions(params.user.name(), params.offset).await)
}

pub(super) async fn end_session(
    State(console): State<SharedConsole>,
    headers: HeaderMap,
    Json(params): Json<SessionParams>,
) -> Result<Json<LogoutProgress>, ConsoleError> {
    let support = OperatorRequest::new(&console, &headers)?.support()?;
    respond(support.end_session(params.user.name(), &params.reference).await)
}

pub(super) async fn end_all_sessions(
    State(console): State<SharedConsole>,
    headers: HeaderMap,
    Json(params): Json<UserParams>,
) -> Result<Json<LogoutProgress>, ConsoleError> {
    let support = OperatorRequest::new(&console, &headers)?.support()?;
    respond(support.end_all_sessions(params.name()).await)
}

pub(super) async fn watch_logout(
    State(console): State<SharedConsole>,
    headers: HeaderMap,
    Json(params): Json<WatchLogoutParams>,
) -> Result<Json<LogoutProgress>, ConsoleError> {
    let support = OperatorRequest::poll(&console, &headers)?.support()?;
    respond(support.watch_logout(&params.token).await)
}

pub(super) fn respond<T>(result: Result<T, Failure>) -> Result<Json<T>, ConsoleError> {
    Ok(Json(result?))
}
