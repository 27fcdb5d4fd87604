//! The HTTP handlers for `POST /introspect` (RFC 7662) and `POST /revoke` (RFC 7009) on the operations port,
//! including client authentication.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use axum::extract::rejection::FormRejection;
use axum::extract::{ConnectInfo, State};
use axum::http::header::{AUTHORIZATION, CACHE_CONTROL, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Form, Json, Router};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde_json::json;
use sojourn_grpc::{Credentials, TokenEndpoints, Unanswered};

/// The form body of an introspection or revocation request. Other fields, such as `token_type_hint`, are
/// ignored.
#[derive(Deserialize)]
struct Asked {
    token: String,
    /// The namespace to look in when `token` is a session ID, which does not identify its namespace.
    namespace: Option<String>,
    /// The client's name. Many OAuth libraries send `client_id` and `client_secret` instead of using Basic
    /// authentication.
    client_id: Option<String>,
    client_secret: Option<String>,
}

impl Asked {
    fn credentials(&self, headers: &HeaderMap) -> Vec<Credentials> {
        match (basic(headers), self.client_id.clone().zip(self.client_secret.clone())) {
            (None, Some((client, password))) => vec![Credentials { client, password }],
            (basic, _) => basic.unwrap_or_default(),
        }
    }
}

/// The token endpoints, which are set once the node has started.
pub(crate) type Shared = Arc<OnceLock<TokenEndpoints>>;
type Given = Result<Form<Asked>, FormRejection>;

pub(crate) fn routes(endpoints: Shared) -> Router {
    Router::new().route("/introspect", post(introspect)).route("/revoke", post(revoke)).with_state(endpoints)
}

async fn introspect(
    State(endpoints): State<Shared>,
    ConnectInfo(from): ConnectInfo<SocketAddr>,
    headers: HeaderMap,
    given: Given,
) -> Response {
    let Some(endpoints) = endpoints.get() else { return starting() };
    let Ok(Form(asked)) = given else { return refused("invalid_request") };
    let introspected = async {
        let caller = endpoints.log_in(from, &asked.credentials(&headers)).await?;
        endpoints.introspect(&caller, &asked.token).await
    };
    match introspected.await {
        Ok(answer) => ([(CACHE_CONTROL, "no-store")], Json(answer)).into_response(),
        Err(why) => unanswered(&why),
    }
}

async fn revoke(
    State(endpoints): State<Shared>,
    ConnectInfo(from): ConnectInfo<SocketAddr>,
    headers: HeaderMap,
    given: Given,
) -> Response {
    let Some(endpoints) = endpoints.get() else { return starting() };
    let Ok(Form(asked)) = given else { return refused("invalid_request") };
    let revoked = async {
        let caller = endpoints.log_in(from, &asked.credentials(&headers)).await?;
        endpoints.revoke(&caller, &asked.token, asked.namespace.as_deref()).await
    };
    revoked.await.map_or_else(|why| unanswered(&why), |()| StatusCode::OK.into_response())
}

/// Authenticates and authorizes a request for `/metrics`. Returns the error response, or `None` if the client
/// may read the metrics.
pub(crate) async fn refusal_of_metrics(
    endpoints: &Shared,
    from: SocketAddr,
    headers: &HeaderMap,
) -> Option<Response> {
    let Some(endpoints) = endpoints.get() else { return Some(starting()) };
    let caller = endpoints.log_in(from, &basic(headers).unwrap_or_default()).await;
    Some(match caller.and_then(|caller| endpoints.admit_to_metrics(&caller)).err()? {
        Unanswered::NotGranted => {
            (StatusCode::FORBIDDEN, "reading metrics requires the operate role\n").into_response()
        }
        why => unanswered(&why),
    })
}

fn starting() -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, "the node is starting\n").into_response()
}

/// Builds a 400 response with a standard OAuth error code (RFC 6749, section 5.2).
fn refused(error: &str) -> Response {
    (StatusCode::BAD_REQUEST, Json(json!({ "error": error }))).into_response()
}

fn unanswered(why: &Unanswered) -> Response {
    match why {
        Unanswered::Stranger => {
            let challenge = [(WWW_AUTHENTICATE, "Basic realm=\"sojourn\"")];
            (
                StatusCode::UNAUTHORIZED,
                challenge,
                "authenticate with a client name from api.token_clients and its password\n",
            )
                .into_response()
        }
        Unanswered::NotGranted => refused("unauthorized_client"),
        Unanswered::Invalid => refused("invalid_request"),
        Unanswered::NamespaceNeeded => {
            let description = "the session was not found, but this node cannot list all of the client's \
                namespaces; send the namespace parameter, or list the namespaces by name in the client's \
                grant";
            let error = json!({ "error": "unsupported_token_type", "error_description": description });
            (StatusCode::BAD_REQUEST, Json(error)).into_response()
        }
        Unanswered::Failed(failure) => {
            let wait_s = failure.reason().retry_after_ms().div_ceil(1_000).max(1).to_string();
            let text = format!("{}\n", failure.reason().as_str());
            (StatusCode::SERVICE_UNAVAILABLE, [(RETRY_AFTER, wait_s)], text).into_response()
        }
    }
}

/// Parses a Basic `Authorization` header, and returns both possible interpretations of the credentials.
///
/// OAuth libraries form-encode the name and password (RFC 6749, section 2.3.1), but curl and Prometheus do
/// not.
fn basic(headers: &HeaderMap) -> Option<Vec<Credentials>> {
    let given = headers.get(AUTHORIZATION)?.to_str().ok()?;
    let (scheme, encoded) = given.split_once(' ')?;
    let decoded = STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let (name, password) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
    let form_decode =
        |text: &str| percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned();
    Some(vec![
        Credentials { client: form_decode(name), password: form_decode(password) },
        Credentials { client: name.to_owned(), password: password.to_owned() },
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_asks_is_read_as_http_has_it() {
        let read = |given: &str| {
            let headers = HeaderMap::from_iter([(AUTHORIZATION, given.parse().unwrap())]);
            basic(&headers).map(|readings| format!("{} {}", readings[0].client, readings[0].password))
        };
        assert_eq!(read("Basic Z2F0ZXdheTphOmI=").as_deref(), Some("gateway a:b"));
        assert_eq!(read("basic  Z2F0ZXdheTo=").as_deref(), Some("gateway "));
        for wrong in ["Bearer Z2F0ZXdheTphOmI=", "Basic", "Basic ?", "Basic Z2F0ZXdheQ=="] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}
