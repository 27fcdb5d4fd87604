//! The endpoint for OpenID Connect Back-Channel Logout 1.0.

mod fetch;
mod keys;
mod logout_token;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, StatusCode};
use parking_lot::Mutex;
use serde_json::json;
use sojourn_base::rate_limiter::RateLimiter;
use sojourn_base::status::{Failure, Reason};
use sojourn_config::OidcProviderConfig;
use tonic::Code;
use tonic::body::Body;

use self::fetch::Fetcher;
use self::keys::ProviderKeys;
use self::logout_token::{UnverifiedToken, invalid_token};
use crate::connection::ConnectionState;
use crate::response::{self, Response};
use crate::router::media_type;
use crate::server::{HttpPortError, HttpServer};

const REQUEST_BODY_BYTES_MAX: usize = 32 << 10;
/// Anyone can send a token, and checking its signature costs CPU time. The limit is per host, so that a flood
/// from one host does not make the node reject the provider's logouts.
const REQUESTS_PER_HOST_PER_SECOND_MAX: u32 = 1_000;
/// The maximum number of hosts whose request rate is tracked. When it is exceeded, all rates are reset.
const TRACKED_HOSTS_MAX: usize = 4_096;

/// A provider whose logout tokens the node accepts.
pub(crate) struct Provider {
    config: OidcProviderConfig,
    keys: ProviderKeys,
    request_rates_by_host: Mutex<BTreeMap<String, RateLimiter>>,
    rejection_log_limiter: RateLimiter,
}

impl Provider {
    pub(crate) fn new(config: &OidcProviderConfig) -> Result<Self, HttpPortError> {
        let fetcher = Fetcher::new(&config.ca_file)
            .map_err(|detail| HttpPortError::ProviderTrust { provider: config.name.clone(), detail })?;
        Ok(Self {
            config: config.clone(),
            keys: ProviderKeys::new(fetcher),
            request_rates_by_host: Mutex::default(),
            rejection_log_limiter: RateLimiter::default(),
        })
    }

    fn check_request_rate(&self, peer_address: &str, now: Duration) -> Result<(), Failure> {
        let host = peer_address.rsplit_once(':').map_or(peer_address, |(host, _)| host);
        let mut rates = self.request_rates_by_host.lock();
        if rates.len() >= TRACKED_HOSTS_MAX && !rates.contains_key(host) {
            rates.clear();
        }
        let rate = rates.entry(host.to_owned()).or_default();
        rate.try_acquire(now, REQUESTS_PER_HOST_PER_SECOND_MAX, 1).map_err(|wait| {
            Failure::new(Reason::TooManyCalls, "this host has sent too many logout requests")
                .retry_after(wait)
        })
    }
}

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
        match self.log_out(connection, provider, request).await {
            Ok(()) => response::ok("text/plain", Bytes::new()),
            Err(failure) => {
                // Providers rarely show this response to anyone, and a rejected logout leaves sessions valid.
                let error = failure.into_error();
                if provider.rejection_log_limiter.try_acquire(self.env.clock.monotonic(), 1, 10).is_ok() {
                    let from = &connection.peer_address;
                    sojourn_base::warn!(
                        provider = name,
                        from,
                        error = error.message,
                        "rejected a logout token"
                    );
                }
                oauth_error(&error)
            }
        }
    }

    async fn log_out(
        &self,
        connection: &ConnectionState,
        provider: &Provider,
        request: &mut Request<Body>,
    ) -> Result<(), Failure> {
        provider.check_request_rate(&connection.peer_address, self.env.clock.monotonic())?;
        if media_type(request.headers()) != "application/x-www-form-urlencoded" {
            return Err(Failure::invalid_field("Content-Type", "application/x-www-form-urlencoded"));
        }
        let form = connection.read_body(request.body_mut(), REQUEST_BODY_BYTES_MAX).await?;
        let mut tokens = form_urlencoded::parse(&form).filter(|(name, _)| name == "logout_token");
        let (Some((_, token)), None) = (tokens.next(), tokens.next()) else {
            return Err(invalid_token("sent exactly once"));
        };
        let token = UnverifiedToken::parse(&token)?;
        let config = &provider.config;
        let is_signing_key = |key: &_| token.is_signed_by(key);
        if !provider.keys.has_key(config, &self.env, token.key_id(), is_signing_key).await? {
            return Err(invalid_token("signed by a key of the provider"));
        }
        let (token, issued_at_s) = token.validate_claims(config, self.env.clock.wall_ms())?;
        let caller = self.access_control.caller_for_client(&config.client_name());
        self.operations.apply_provider_logout_issued_at(&caller, &config.namespace, &token, issued_at_s).await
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
