//! The endpoint for OpenID Connect Back-Channel Logout 1.0.

mod client;
mod fetch;
mod keys;
mod limits;
mod logout_token;
mod provider;
mod reporter;

use bytes::Bytes;
use http::{Request, StatusCode};
use serde_json::json;
use sojourn_base::status::Failure;
use tonic::Code;
use tonic::body::Body;

pub(crate) use self::client::ProviderClient;
use self::logout_token::invalid_token;
pub(crate) use self::provider::Provider;
use crate::connection_state::ConnectionState;
use crate::response::{self, Response};
use crate::router::media_type;
use crate::server::HttpServer;

const REQUEST_BODY_BYTES_MAX: usize = 32 << 10;

impl HttpServer {
    pub(crate) async fn handle_backchannel_logout(
        &self,
        connection: &ConnectionState,
        name: &str,
        request: &mut Request<Body>,
    ) -> Response {
        let Some(provider) = self.providers.get(name) else {
            return response::unsupported(StatusCode::NOT_FOUND, "no http.oidc_provider entry has this name");
        };
        let outcome = match self.read_logout_token(connection, provider, request).await {
            Ok(token) => {
                let _memory = connection.memory().track_memory(token.len());
                provider.log_out(token, &connection.peer_address).await
            }
            Err(failure) => {
                provider.reporter.record_rejected(&connection.peer_address, &failure);
                Err(failure)
            }
        };
        match outcome {
            Ok(()) => response::ok("text/plain", Bytes::new()),
            Err(failure) => oauth_error(&failure.into_error()),
        }
    }

    async fn read_logout_token(
        &self,
        connection: &ConnectionState,
        provider: &Provider,
        request: &mut Request<Body>,
    ) -> Result<String, Failure> {
        provider.limits.lock().check_request_rate(&connection.peer_address, self.env.clock.monotonic())?;
        if media_type(request.headers()) != "application/x-www-form-urlencoded" {
            return Err(Failure::invalid_field("Content-Type", "application/x-www-form-urlencoded"));
        }
        let form = connection.read_body(request.body_mut(), REQUEST_BODY_BYTES_MAX).await?;
        let mut tokens = form_urlencoded::parse(&form).filter(|(name, _)| name == "logout_token");
        let (Some((_, token)), None) = (tokens.next(), tokens.next()) else {
            return Err(invalid_token("sent exactly once"));
        };
        Ok(token.into_owned())
    }
}

/// Builds an error response in the format of OAuth 2.0. Only an invalid token gets status 400, because a
/// provider may retry after other errors.
fn oauth_error(error: &sojourn_proto::session::v1::Error) -> Response {
    let code = Code::from_i32(error.code);
    let name = match code {
        Code::InvalidArgument => "invalid_request",
        Code::PermissionDenied => "access_denied",
        _ => "temporarily_unavailable",
    };
    let status = match response::connect_code_and_status(code).1 {
        status if status.is_server_error() => StatusCode::SERVICE_UNAVAILABLE,
        status => status,
    };
    response::error_with_body(status, error, &json!({ "error": name, "error_description": error.message }))
}
