//! An axum extractor that requires a recent login at a minimum assurance level.

use axum_core::extract::FromRequestParts;
use axum_core::response::{IntoResponse, Response};
use http::header::WWW_AUTHENTICATE;
use http::request::Parts;
use http::{HeaderValue, StatusCode};

use super::session::WebSession;
use crate::model::Auth;

/// An axum extractor that requires a login at assurance level `LEVEL` or higher within the last `AGE_S`
/// seconds.
///
/// Other requests get status 401 with a step-up challenge that states the requirement (RFC 9470).
/// Authenticate the user again, call [`WebSession::log_in`] with the required level, and redirect them back.
///
/// ```
/// # use sojourn_client::web::RecentLogin;
/// async fn pay(RecentLogin(auth): RecentLogin<2, 900>) -> String {
///     format!("{} pays\n", auth.principal)
/// }
/// ```
#[derive(Clone, Debug)]
pub struct RecentLogin<const LEVEL: u32, const AGE_S: u64>(pub Auth);

impl<S: Sync, const LEVEL: u32, const AGE_S: u64> FromRequestParts<S> for RecentLogin<LEVEL, AGE_S> {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Response> {
        let session =
            WebSession::from_request_parts(parts, state).await.map_err(IntoResponse::into_response)?;
        let auth = session.auth().await.map_err(IntoResponse::into_response)?;
        let now_ms = session.0.now_ms();
        let meets_requirement =
            |auth: &Auth| auth.level >= LEVEL && now_ms.saturating_sub(auth.auth_time_ms) <= AGE_S * 1_000;
        auth.filter(meets_requirement).map(Self).ok_or_else(|| step_up_challenge_response(LEVEL, AGE_S))
    }
}

fn step_up_challenge_response(level: u32, age_s: u64) -> Response {
    let challenge = format!(
        "Session error=\"insufficient_user_authentication\", acr_values=\"{level}\", max_age={age_s}"
    );
    let mut response = (StatusCode::UNAUTHORIZED, "log in again to continue\n").into_response();
    if let Ok(challenge) = HeaderValue::try_from(challenge) {
        response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
    }
    response
}
