//! The axum extractor for `WebSession`.

use axum_core::extract::FromRequestParts;
use http::StatusCode;
use http::request::Parts;

use super::session::WebSession;

/// Lets an axum handler take a `WebSession` argument. Rejects the request with status 500 if the handler is
/// not wrapped in a [`SessionLayer`](super::SessionLayer).
impl<S: Sync> FromRequestParts<S> for WebSession {
    type Rejection = (StatusCode, &'static str);

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Self::Rejection> {
        let missing = (StatusCode::INTERNAL_SERVER_ERROR, "this handler is missing a SessionLayer\n");
        parts.extensions.get::<Self>().cloned().ok_or(missing)
    }
}
