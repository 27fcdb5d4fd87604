//! `POST /introspect` (RFC 7662) and `POST /revoke` (RFC 7009) at the operations port, and the login of their clients.

use std::sync::{Arc, OnceLock};

use axum::extract::rejection::FormRejection;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::header::{AUTHORIZATION, CACHE_CONTROL, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Form, Json, Router};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::json;

use crate::api::{TokenEndpoints, Unanswered};

/// No token is longer than 16 KiB.
const BODY_BYTES_MAX: usize = 32 << 10;

/// Other fields, such as `token_type_hint`, say nothing that matters here.
#[derive(Deserialize)]
struct Asked {
    token: String,
    /// For session ids, which do not say it themselves.
    namespace: Option<String>,
}

pub(crate) type Shared = Arc<OnceLock<TokenEndpoints>>;
type Given = Result<Form<Asked>, FormRejection>;

pub(crate) fn routes(endpoints: Shared) -> Router {
    Router::new()
        .route("/introspect", post(introspect))
        .route("/revoke", post(revoke))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .with_state(endpoints)
}

async fn introspect(State(endpoints): State<Shared>, headers: HeaderMap, given: Given) -> Response {
    let Some(endpoints) = endpoints.get() else { return starting() };
    let Ok(Form(Asked { token, .. })) = given else { return refused("invalid_request") };
    let (client, password) = basic(&headers).unwrap_or_default();
    match endpoints.introspect(&client, &password, &token).await {
        Ok(answer) => ([(CACHE_CONTROL, "no-store")], Json(answer)).into_response(),
        Err(why) => unanswered(&why),
    }
}

async fn revoke(State(endpoints): State<Shared>, headers: HeaderMap, given: Given) -> Response {
    let Some(endpoints) = endpoints.get() else { return starting() };
    let Ok(Form(Asked { token, namespace })) = given else { return refused("invalid_request") };
    let (client, password) = basic(&headers).unwrap_or_default();
    match endpoints.revoke(&client, &password, &token, namespace.as_deref()).await {
        Ok(()) => StatusCode::OK.into_response(),
        Err(why) => unanswered(&why),
    }
}

/// The answer to a client that may not read metrics; none if it may.
pub(crate) fn refusal_of_metrics(endpoints: &Shared, headers: &HeaderMap) -> Option<Response> {
    let Some(endpoints) = endpoints.get() else { return Some(starting()) };
    let (client, password) = basic(headers).unwrap_or_default();
    Some(match endpoints.admit_to_metrics(&client, &password).err()? {
        Unanswered::NotGranted => (StatusCode::FORBIDDEN, "metrics need the role operate\n").into_response(),
        why => unanswered(&why),
    })
}

fn starting() -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, "the node is starting\n").into_response()
}

/// An error that OAuth has a name for (RFC 6749, section 5.2).
fn refused(error: &str) -> Response {
    (StatusCode::BAD_REQUEST, Json(json!({ "error": error }))).into_response()
}

fn unanswered(why: &Unanswered) -> Response {
    match why {
        Unanswered::Stranger => {
            let challenge = [(WWW_AUTHENTICATE, "Basic realm=\"sojourn\"")];
            (StatusCode::UNAUTHORIZED, challenge, "name a client of api.token_clients and its password\n")
                .into_response()
        }
        Unanswered::NotGranted => refused("unauthorized_client"),
        Unanswered::Invalid => refused("invalid_request"),
        Unanswered::Failed(failure) => {
            let wait_s = failure.reason().retry_after_ms().div_ceil(1_000).max(1).to_string();
            let text = format!("{}\n", failure.reason().as_str());
            (StatusCode::SERVICE_UNAVAILABLE, [(RETRY_AFTER, wait_s)], text).into_response()
        }
    }
}

/// Name and password, as HTTP's basic authentication has them.
fn basic(headers: &HeaderMap) -> Option<(String, String)> {
    let given = headers.get(AUTHORIZATION)?.to_str().ok()?;
    let (scheme, encoded) = given.split_once(' ')?;
    let decoded = STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let (name, password) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
    Some((name.to_owned(), password.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_asks_is_read_as_http_has_it() {
        let read = |given: &str| {
            let headers = HeaderMap::from_iter([(AUTHORIZATION, given.parse().unwrap())]);
            basic(&headers).map(|(name, password)| format!("{name} {password}"))
        };
        assert_eq!(read("Basic Z2F0ZXdheTphOmI=").as_deref(), Some("gateway a:b"));
        assert_eq!(read("basic  Z2F0ZXdheTo=").as_deref(), Some("gateway "));
        for wrong in ["Bearer Z2F0ZXdheTphOmI=", "Basic", "Basic ?", "Basic Z2F0ZXdheQ=="] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}
