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
use sojourn_grpc::{ClientCredentials, TokenEndpointError, TokenEndpoints};

pub(crate) const REVOKE_PATH: &str = "/revoke";

/// The form body of an introspection or revocation request. Other fields, such as `token_type_hint`, are
/// ignored.
#[derive(Deserialize)]
struct TokenRequestForm {
    /// The access token or session ID to introspect or revoke.
    token: String,
    /// The namespace in which to look up `token` if it is a session ID. Unlike an access token, a session ID
    /// does not identify its namespace.
    namespace: Option<String>,
    /// The client's name. Many OAuth libraries send `client_id` and `client_secret` instead of using Basic
    /// authentication.
    client_id: Option<String>,
    client_secret: Option<String>,
}

impl TokenRequestForm {
    fn credentials_to_try(&self, headers: &HeaderMap) -> Vec<ClientCredentials> {
        match (parse_basic_auth(headers), self.client_id.clone().zip(self.client_secret.clone())) {
            (None, Some((client_name, password))) => vec![ClientCredentials { client_name, password }],
            (basic, _) => basic.unwrap_or_default(),
        }
    }
}

/// A shared cell for the token introspection and revocation endpoints. It is empty until the node has
/// started.
pub(crate) type SharedTokenEndpoints = Arc<OnceLock<TokenEndpoints>>;
type ParsedTokenForm = Result<Form<TokenRequestForm>, FormRejection>;

pub(crate) fn token_routes(endpoints: SharedTokenEndpoints) -> Router {
    Router::new()
        .route("/introspect", post(handle_introspect))
        .route(REVOKE_PATH, post(handle_revoke))
        .with_state(endpoints)
}

async fn handle_introspect(
    State(endpoints): State<SharedTokenEndpoints>,
    ConnectInfo(from): ConnectInfo<SocketAddr>,
    headers: HeaderMap,
    form_result: ParsedTokenForm,
) -> Response {
    let Some(endpoints) = endpoints.get() else { return node_starting_response() };
    let Ok(Form(form)) = form_result else { return oauth_error_response("invalid_request") };
    let introspected = async {
        let caller = endpoints.authenticate(from, &form.credentials_to_try(&headers)).await?;
        endpoints.introspect(&caller, &form.token).await
    };
    match introspected.await {
        Ok(claims) => ([(CACHE_CONTROL, "no-store")], Json(claims)).into_response(),
        Err(error) => endpoint_error_response(&error),
    }
}

async fn handle_revoke(
    State(endpoints): State<SharedTokenEndpoints>,
    ConnectInfo(from): ConnectInfo<SocketAddr>,
    headers: HeaderMap,
    form_result: ParsedTokenForm,
) -> Response {
    let Some(endpoints) = endpoints.get() else { return node_starting_response() };
    let Ok(Form(form)) = form_result else { return oauth_error_response("invalid_request") };
    let revoked = async {
        let caller = endpoints.authenticate(from, &form.credentials_to_try(&headers)).await?;
        endpoints.revoke(&caller, &form.token, form.namespace.as_deref()).await
    };
    revoked.await.map_or_else(|error| endpoint_error_response(&error), |()| StatusCode::OK.into_response())
}

/// Authenticates and authorizes a request for `/metrics`. Returns the error response, or `None` if the client
/// may read the metrics.
pub(crate) async fn reject_unauthorized_metrics_request(
    endpoints: &SharedTokenEndpoints,
    from: SocketAddr,
    headers: &HeaderMap,
) -> Option<Response> {
    let Some(endpoints) = endpoints.get() else { return Some(node_starting_response()) };
    let caller = endpoints.authenticate(from, &parse_basic_auth(headers).unwrap_or_default()).await;
    Some(match caller.and_then(|caller| endpoints.check_caller_may_read_metrics(&caller)).err()? {
        TokenEndpointError::NotGranted => {
            (StatusCode::FORBIDDEN, "reading metrics requires the operate role\n").into_response()
        }
        error => endpoint_error_response(&error),
    })
}

fn node_starting_response() -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, "the node is starting\n").into_response()
}

/// Builds a 400 response with a standard OAuth error code (RFC 6749, section 5.2).
fn oauth_error_response(error: &str) -> Response {
    (StatusCode::BAD_REQUEST, Json(json!({ "error": error }))).into_response()
}

fn endpoint_error_response(endpoint_error: &TokenEndpointError) -> Response {
    match endpoint_error {
        TokenEndpointError::Stranger => {
            let challenge = [(WWW_AUTHENTICATE, "Basic realm=\"sojourn\"")];
            (
                StatusCode::UNAUTHORIZED,
                challenge,
                "authenticate with a client name from api.token_clients and its password\n",
            )
                .into_response()
        }
        TokenEndpointError::NotGranted => oauth_error_response("unauthorized_client"),
        TokenEndpointError::Invalid => oauth_error_response("invalid_request"),
        TokenEndpointError::NamespaceRequired => {
            let description = "the session was not found, but this node cannot list all of the client's \
                namespaces; send the namespace parameter, or list the namespaces by name in the client's \
                grant";
            let error = json!({ "error": "unsupported_token_type", "error_description": description });
            (StatusCode::BAD_REQUEST, Json(error)).into_response()
        }
        TokenEndpointError::Failed(failure) => {
            let wait_s = failure.reason().retry_after_ms().div_ceil(1_000).max(1).to_string();
            let text = format!("{}\n", failure.reason().as_str());
            (StatusCode::SERVICE_UNAVAILABLE, [(RETRY_AFTER, wait_s)], text).into_response()
        }
    }
}

/// Parses a Basic `Authorization` header, and returns two versions of its credentials to try: form-decoded,
/// and exactly as sent.
///
/// Both are needed because OAuth libraries form-encode the name and password (RFC 6749, section 2.3.1), but
/// curl and Prometheus do not.
fn parse_basic_auth(headers: &HeaderMap) -> Option<Vec<ClientCredentials>> {
    let header = headers.get(AUTHORIZATION)?.to_str().ok()?;
    let (scheme, encoded) = header.split_once(' ')?;
    let decoded = STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let (name, password) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
    let form_decode =
        |text: &str| percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned();
    Some(vec![
        ClientCredentials { client_name: form_decode(name), password: form_decode(password) },
        ClientCredentials { client_name: name.to_owned(), password: password.to_owned() },
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_basic_auth_header() {
        let read = |header: &str| {
            let headers = HeaderMap::from_iter([(AUTHORIZATION, header.parse().unwrap())]);
            parse_basic_auth(&headers)
                .map(|candidates| format!("{} {}", candidates[0].client_name, candidates[0].password))
        };
        assert_eq!(read("Basic Z2F0ZXdheTphOmI=").as_deref(), Some("gateway a:b"));
        assert_eq!(read("basic  Z2F0ZXdheTo=").as_deref(), Some("gateway "));
        for wrong in ["Bearer Z2F0ZXdheTphOmI=", "Basic", "Basic ?", "Basic Z2F0ZXdheQ=="] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}
