//! The channel that all gRPC clients send their requests through.

use std::collections::HashMap;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use sojourn_proto::metadata;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::codegen::http::header::AUTHORIZATION;
use tonic::codegen::http::{HeaderValue, Request, Response, StatusCode};
use tonic::{Code, Status, transport};
use tonic_types::{ErrorDetails, StatusExt};
use tower::{Service, ServiceExt};

use crate::config::{ConfigError, ensure_field_valid};
use crate::runtime;

/// The path prefixes of the services on the HTTP port.
const API_KEY_SERVICES: [&str; 3] = ["/sojourn.session.", "/sojourn.directory.", "/sojourn.token."];
/// The minimum time between two replacements of a connection, so that an outage causes no handshake storm.
const RECONNECT_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The `Authorization` header for an API key.
#[derive(Clone)]
pub(crate) struct ApiKey(HeaderValue);

impl ApiKey {
    /// Ignores surrounding whitespace, such as the line break at the end of a file.
    pub(crate) fn parse(key: &str) -> Result<Self, ConfigError> {
        let key = key.trim();
        ensure_field_valid("api_key", !key.is_empty(), "is missing; pass one, or set SOJOURN_API_KEY")?;
        match HeaderValue::try_from(format!("Bearer {key}")) {
            Ok(mut header) if key.bytes().all(|byte| byte.is_ascii_graphic()) => {
                // This keeps it out of `Debug` output and HTTP/2 compression tables.
                header.set_sensitive(true);
                Ok(Self(header))
            }
            _ => Err(ConfigError::Invalid {
                field: "api_key",
                problem: "contains spaces, control characters or non-ASCII characters".to_owned(),
            }),
        }
    }
}

/// A channel that connects on first use, and reconnects after a failure.
#[derive(Clone)]
pub(crate) enum Channel {
    /// Leads to a node's gRPC port.
    Node(transport::Channel),
    /// Leads to an HTTP port. Behind a load balancer, each connection or stream may reach a different node.
    Url(Arc<UrlChannel>),
    /// Rejects every request, because the API key must go only to the configured URLs.
    NeedsCertificate,
}

pub(crate) struct UrlChannel {
    key: ApiKey,
    create: Box<dyn Fn() -> transport::Channel + Send + Sync>,
    /// The channel for new requests, and the earliest time at which it may be replaced.
    current: Mutex<(transport::Channel, Instant)>,
}

impl Channel {
    pub(super) fn for_url(
        key: ApiKey,
        create: impl Fn() -> transport::Channel + Send + Sync + 'static,
    ) -> Self {
        let current = Mutex::new((create(), runtime::now()));
        Self::Url(Arc::new(UrlChannel { key, create: Box::new(create), current }))
    }
}

impl UrlChannel {
    /// Makes later requests use a new connection, so that a load balancer can choose another node. Requests in
    /// flight continue. Returns false if the connection is too new to be replaced.
    pub(crate) fn reconnect(&self) -> bool {
        let mut current = self.current.lock();
        let now = runtime::now();
        let is_due = now >= current.1;
        if is_due {
            *current = ((self.create)(), now + RECONNECT_INTERVAL_MIN);
        }
        is_due
    }

    async fn send(self: Arc<Self>, mut request: Request<Body>) -> Result<Response<Body>, transport::Error> {
        request.headers_mut().insert(AUTHORIZATION, self.key.0.clone());
        let channel = self.current.lock().0.clone();
        let response = channel.oneshot(request).await?;
        if let Some(status) = transient_proxy_error(response.status()) {
            return Ok(status.into_http());
        }
        if response
            .headers()
            .get(metadata::REASON)
            .is_some_and(|it| it == "NOT_READY" || it == "STORE_FAILED")
        {
            self.reconnect();
        }
        Ok(response)
    }
}

impl Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = transport::Error;
    type Future = BoxFuture<'static, Result<Response<Body>, transport::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        match self {
            Self::Node(channel) => channel.poll_ready(cx),
            Self::Url(_) | Self::NeedsCertificate => Poll::Ready(Ok(())),
        }
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let path = request.uri().path();
        match self {
            Self::Node(channel) => Box::pin(channel.call(request)),
            Self::Url(channel) if API_KEY_SERVICES.iter().any(|prefix| path.starts_with(prefix)) => {
                Box::pin(channel.clone().send(request))
            }
            Self::Url(_) | Self::NeedsCertificate => {
                Box::pin(std::future::ready(Ok(certificate_required(path).into_http())))
            }
        }
    }
}

/// Translates a proxy's error page, which tonic would report as a corrupt message. A node's gRPC responses always
/// have the HTTP status 200.
fn transient_proxy_error(status: StatusCode) -> Option<Status> {
    let code = match status {
        StatusCode::TOO_MANY_REQUESTS => Code::ResourceExhausted,
        _ if status.is_server_error() || status == StatusCode::REQUEST_TIMEOUT => Code::Unavailable,
        _ => return None,
    };
    Some(Status::new(code, format!("a proxy responded with HTTP status {status}")))
}

fn certificate_required(path: &str) -> Status {
    let method = path.rsplit('.').next().unwrap_or(path);
    let message = format!(
        "{method} needs a client certificate; an API key reaches only sessions, users, policies and tokens"
    );
    let details = ErrorDetails::with_error_info("UNSUPPORTED_REQUEST", "sojourn", HashMap::new());
    Status::with_error_details(Code::PermissionDenied, message, details)
}
