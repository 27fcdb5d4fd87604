//! Posts one signed event. Errors never quote the URL's path or query, or the response's body.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, RETRY_AFTER, USER_AGENT};
use http::{Request, StatusCode, Uri};
use http_body_util::{BodyExt, Full, Limited};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use tokio::time::timeout;
use url::Url;

use super::signer::Signer;
use crate::cloud_event::{self, CloudEvent};
use crate::credentials::tls_config;
use crate::error::{ForwardError, root_cause};
use crate::options::ForwardOptions;
use crate::runtime;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Shorter than the 5 seconds of Node.js and Apache, so that a request does not race with their close.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
const RESPONSE_BODY_TIMEOUT: Duration = Duration::from_secs(1);
const RESPONSE_BYTES_MAX: usize = 64 << 10;

type HttpClient = Client<HttpsConnector<HttpConnector>, Full<Bytes>>;

#[derive(Debug, thiserror::Error)]
pub(super) enum PostError {
    #[error("cannot connect: {0}")]
    Connect(String),
    #[error("the connection failed: {0}")]
    Disconnected(String),
    #[error("no response within {REQUEST_TIMEOUT:?}")]
    Timeout,
    #[error("the response was {status}{}", if .status.is_redirection() { ", and redirects are not followed" } else { "" })]
    Rejected { status: StatusCode, retry_after: Option<Duration> },
    #[error(transparent)]
    InvalidRequest(#[from] http::Error),
}

pub(super) struct Endpoint {
    /// The scheme, host and port.
    pub(super) origin: String,
    uri: Uri,
    ca_file: Option<PathBuf>,
    client: HttpClient,
}

impl Endpoint {
    pub(super) fn new(options: &ForwardOptions) -> Result<Self, ForwardError> {
        let invalid =
            |cause: &dyn std::fmt::Display| ForwardError::Invalid(format!("invalid webhook URL: {cause}"));
        let url = Url::parse(&options.url).map_err(|error| invalid(&error))?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err(invalid(&"it must not contain a user name"));
        }
        Ok(Self {
            origin: url.origin().ascii_serialization(),
            uri: Uri::try_from(url.as_str()).map_err(|error| invalid(&error))?,
            ca_file: options.ca_file.clone(),
            client: build_client(options.ca_file.as_deref())?,
        })
    }

    pub(super) fn reload_cas(&mut self) -> Result<(), ForwardError> {
        self.client = build_client(self.ca_file.as_deref())?;
        Ok(())
    }

    pub(super) async fn post(&self, event: &CloudEvent, signer: &Signer) -> Result<(), PostError> {
        // Each attempt is signed again, because receivers reject old timestamps.
        let unix_seconds = runtime::now_unix_ms() / 1_000;
        let request = Request::post(&self.uri)
            .header(CONTENT_TYPE, cloud_event::CONTENT_TYPE)
            .header(USER_AGENT, concat!("sojourn/", env!("CARGO_PKG_VERSION")))
            .header("webhook-id", &event.id)
            .header("webhook-timestamp", unix_seconds)
            .header("webhook-signature", signer.sign(event, unix_seconds))
            .body(Full::new(event.body.clone()))?;
        let (head, body) = match timeout(REQUEST_TIMEOUT, self.client.request(request)).await {
            Ok(Ok(response)) => response.into_parts(),
            Ok(Err(error)) if error.is_connect() => return Err(PostError::Connect(root_cause(&error))),
            Ok(Err(error)) => return Err(PostError::Disconnected(root_cause(&error))),
            Err(_) => return Err(PostError::Timeout),
        };
        // Only the status matters. Reading the body lets the next request reuse the connection.
        let _ = timeout(RESPONSE_BODY_TIMEOUT, Limited::new(body, RESPONSE_BYTES_MAX).collect()).await;
        if head.status.is_success() {
            return Ok(());
        }
        let seconds = head.headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
        Err(PostError::Rejected { status: head.status, retry_after: seconds.map(Duration::from_secs) })
    }
}

fn build_client(ca_file: Option<&Path>) -> Result<HttpClient, ForwardError> {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    Ok(Client::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_TIMEOUT)
        .build(HttpsConnector::from((tcp, tls_config(ca_file)?))))
}
