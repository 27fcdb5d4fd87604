//! Chooses the handler of each request, and authenticates its API key.

use std::sync::Arc;

use http::header::{ALLOW, AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode};
use sojourn_base::security::PeerIdentity;
use sojourn_base::status::Failure;
use sojourn_service::access::{AuthenticatedApiKey, Caller};
use tonic::body::Body;

use crate::connection_state::ConnectionState;
use crate::response::{self, JSON, Response};
use crate::server::HttpServer;

/// The header for the API key of a request whose `Authorization` header belongs to an end user.
pub(crate) const API_KEY_HEADER: &str = "sojourn-api-key";

/// The sender of a request that has a valid API key.
pub(crate) struct Client {
    pub(crate) key: AuthenticatedApiKey,
    pub(crate) caller: Caller,
}

impl Client {
    /// Returns the identity by which the gRPC services look up the client's grants.
    pub(crate) fn identity(&self) -> PeerIdentity {
        PeerIdentity::Client { name: self.key.client.to_string() }
    }
}

impl HttpServer {
    pub(crate) async fn route(
        self: &Arc<Self>,
        connection: &Arc<ConnectionState>,
        request: &mut Request<Body>,
    ) -> Response {
        let uri = request.uri().clone();
        let path = uri.path();
        // A gateway forwards the method and headers of a browser's request, so the checks below do not apply.
        if let Some(rest) = path.strip_prefix("/gateway/") {
            let name = rest.split('/').next().unwrap_or_default();
            return self.handle_gateway_check(connection, name, request.headers()).await;
        }
        if !request.method().is_safe() && is_from_another_site(request.headers()) {
            return response::unsupported(StatusCode::FORBIDDEN, "cross-site requests are not allowed");
        }
        if let Some(rejection) = self.reject_if_misdirected(request.headers()) {
            return rejection;
        }
        let provider = oidc_provider_name(path);
        match (request.method(), path, provider) {
            (&Method::GET | &Method::HEAD, "/openapi.json", _) => {
                response::ok(JSON, self.openapi_json.clone())
            }
            (&Method::GET | &Method::HEAD, "/.well-known/jwks.json", _) => {
                response::ok("application/jwk-set+json", self.operations.jwks_json().into())
            }
            (&Method::GET, "/routes", _) => self.handle_routes(connection, request.headers()),
            (&Method::GET, "/routes/node", _) => self.handle_node_check(),
            (&Method::POST, _, Some(name)) => self.handle_backchannel_logout(connection, name, request).await,
            (&Method::POST, ..) if is_grpc(request.headers()) => self.handle_grpc(connection, request).await,
            (&Method::POST, ..) => self.handle_connect(connection, request).await,
            _ if provider.is_some() || self.schema.method(path).is_some() => {
                let mut response =
                    response::unsupported(StatusCode::METHOD_NOT_ALLOWED, "use the POST method");
                response.headers_mut().insert(ALLOW, HeaderValue::from_static("POST"));
                response
            }
            _ => response::unknown_path(),
        }
    }

    /// Identifies a client by its API key. Every request is checked, so a revocation applies to connections
    /// that are already open.
    pub(crate) fn authenticate(
        &self,
        connection: &ConnectionState,
        key: Option<&[u8]>,
    ) -> Result<Client, Failure> {
        let key = self.access_control.authenticate_api_key(key)?;
        let caller = self.access_control.caller_for_client(&key.client);
        connection.admit(&caller)?;
        Ok(Client { key, caller })
    }

    /// Runs `work` unless the client's key is revoked first. Without this, a client could send a request's
    /// headers before the revocation and its body long after it.
    pub(crate) async fn run_until_key_revoked<T>(
        &self,
        client: &Client,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        tokio::select! {
            biased;
            revoked = self.access_control.wait_until_api_key_revoked(&client.key) => Err(revoked),
            result = work => result,
        }
    }
}

/// Returns the provider's name if `path` is that of a back-channel logout.
pub(crate) fn oidc_provider_name(path: &str) -> Option<&str> {
    path.strip_prefix("/oidc/")?.strip_suffix("/backchannel-logout")
}

/// Returns the API key of a gRPC or Connect request.
pub(crate) fn presented_api_key(headers: &HeaderMap) -> Option<&[u8]> {
    headers.get(API_KEY_HEADER).map(HeaderValue::as_bytes).or_else(|| {
        let (scheme, key) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then(|| key.trim().as_bytes())
    })
}

/// Returns the request's content type in lowercase, without parameters such as `charset`.
pub(crate) fn media_type(headers: &HeaderMap) -> String {
    let content_type = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}

fn is_grpc(headers: &HeaderMap) -> bool {
    matches!(media_type(headers).as_str(), "application/grpc" | "application/grpc+proto")
}

/// Browsers set this header, and scripts cannot forge it. A page could otherwise make its visitors' browsers
/// send requests to a port on their loopback or private network.
fn is_from_another_site(headers: &HeaderMap) -> bool {
    headers.get("sec-fetch-site").is_some_and(|site| site == "cross-site" || site == "same-site")
}
