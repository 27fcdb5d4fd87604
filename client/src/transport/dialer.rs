//! Creates gRPC channels that run over the client's `Connector` and TLS.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncBufRead, BufReader};
use tokio::sync::watch;
use tokio_rustls::TlsConnector;
use tonic::transport::{self, Endpoint, Uri};
use tower::service_fn;

use super::addresses::{AbandonedAddresses, FailoverConnector};
use super::channel::{ApiKey, Channel};
use super::connector::{Connection, Connector};
use super::identity::ExpectedNodeIdentity;
use super::revocation::RevocableStream;
use super::tls::TlsCredentials;
use super::url::Url;
use crate::config::{ClientConfig, ConfigError};

/// How long a connection may be idle before the client sends an HTTP/2 keepalive ping.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// How long the client waits for the response to a keepalive ping before it closes the connection.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(5);
const HEADER_LIST_BYTES_MAX: u32 = 16 << 10;
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;

/// How the client identifies itself, which also determines the port that it uses.
pub(crate) enum Authentication {
    Certificate,
    ApiKey { key: ApiKey, urls: Vec<Url> },
}

/// Creates gRPC channels to nodes.
pub(crate) struct Dialer {
    custom_connector: Option<Arc<dyn Connector>>,
    abandoned_addresses: AbandonedAddresses,
    authentication: Authentication,
    credentials: watch::Sender<TlsCredentials>,
    cluster_id: String,
    connect_timeout: Duration,
    address_overrides: BTreeMap<String, String>,
}

impl Dialer {
    pub(crate) fn new(
        config: &ClientConfig,
        authentication: Authentication,
        credentials: TlsCredentials,
        custom_connector: Option<Arc<dyn Connector>>,
    ) -> Self {
        Self {
            custom_connector,
            abandoned_addresses: AbandonedAddresses::default(),
            authentication,
            credentials: watch::Sender::new(credentials),
            cluster_id: config.cluster_id.clone(),
            connect_timeout: Duration::from_millis(config.connect_timeout_ms.into()),
            address_overrides: config.address_overrides.clone(),
        }
    }

    pub(crate) fn uses_api_key(&self) -> bool {
        matches!(self.authentication, Authentication::ApiKey { .. })
    }

    /// Changes the credentials for new connections, and closes the connections whose certificates are now revoked.
    pub(crate) fn update_credentials(
        &self,
        update: impl FnOnce(&mut TlsCredentials) -> Result<(), ConfigError>,
    ) -> Result<(), ConfigError> {
        let mut result = Ok(());
        self.credentials.send_modify(|credentials| result = update(credentials));
        result
    }

    /// Returns a channel to `address`. If `region_and_name` is set, a gRPC port's certificate must name that node.
    pub(crate) fn create_channel(&self, address: &str, region_and_name: Option<(String, String)>) -> Channel {
        let target = self.address_overrides.get(address).map_or(address, String::as_str);
        let route = |security| {
            Arc::new(Route {
                connector: self
                    .custom_connector
                    .clone()
                    .unwrap_or_else(|| Arc::new(FailoverConnector::new(self.abandoned_addresses.clone()))),
                credentials: self.credentials.subscribe(),
                timeout: self.connect_timeout,
                target: target.to_owned(),
                security,
            })
        };
        let Authentication::ApiKey { key, urls } = &self.authentication else {
            let expected = ExpectedNodeIdentity { cluster_id: self.cluster_id.clone(), region_and_name };
            return Channel::Node(
                route(Security::Node(expected)).lazy_channel(&endpoint_with_http2_settings()),
            );
        };
        let Some(url) = urls.iter().find(|url| url.address == address) else {
            return Channel::NeedsCertificate;
        };
        let route =
            route(if url.uses_tls { Security::Host(url.address.clone()) } else { Security::Plaintext });
        let endpoint = endpoint_with_http2_settings().origin(url.origin.clone());
        Channel::for_url(key.clone(), move || route.clone().lazy_channel(&endpoint))
    }
}

/// How a connection authenticates the server.
enum Security {
    /// By the URI in its certificate.
    Node(ExpectedNodeIdentity),
    /// By the host of this `host:port`, as a browser does.
    Host(String),
    Plaintext,
}

trait BufferedConnection: Connection + AsyncBufRead {}

impl<T: Connection + AsyncBufRead> BufferedConnection for T {}

/// Everything that a channel needs to open its connections.
struct Route {
    connector: Arc<dyn Connector>,
    credentials: watch::Receiver<TlsCredentials>,
    timeout: Duration,
    target: String,
    security: Security,
}

impl Route {
    fn lazy_channel(self: Arc<Self>, endpoint: &Endpoint) -> transport::Channel {
        endpoint.connect_with_connector_lazy(service_fn(move |_: Uri| {
            let route = self.clone();
            async move {
                let stream = sojourn_net::connect_with_retry_after_stall(route.timeout, || route.connect());
                stream.await.map(TokioIo::new).map_err(|error| {
                    io::Error::new(error.kind(), format!("cannot connect to {}: {error}", route.target))
                })
            }
        }))
    }

    async fn connect(&self) -> io::Result<Box<dyn BufferedConnection>> {
        let stream = self.connector.connect(&self.target).await?;
        // Read the credentials for each connection, so that a reconnection uses reloaded certificates.
        let credentials = self.credentials.borrow().clone();
        let (config, name) = match &self.security {
            Security::Plaintext => return Ok(Box::new(BufReader::new(stream))),
            Security::Host(address) => (credentials.client_config(None), tls_server_name(address)?),
            Security::Node(expected) => {
                // The name is only a hint for proxies here.
                let name = tls_server_name(&self.target)
                    .unwrap_or(ServerName::IpAddress(Ipv4Addr::LOCALHOST.into()));
                (credentials.client_config(Some(expected.clone())), name)
            }
        };
        let stream =
            TlsConnector::from(Arc::new(config.map_err(io::Error::other)?)).connect(name, stream).await?;
        if matches!(self.security, Security::Host(_)) && stream.get_ref().1.alpn_protocol().is_none() {
            return Err(io::Error::other("the server does not offer HTTP/2, which gRPC needs"));
        }
        Ok(Box::new(RevocableStream::new(stream, self.credentials.clone())?))
    }
}

fn endpoint_with_http2_settings() -> Endpoint {
    // This URL only sets the authority of requests. The custom connector dials the real address and adds TLS.
    Endpoint::from_static("http://node.sojourn.internal")
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_max_header_list_size(HEADER_LIST_BYTES_MAX)
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
}

fn tls_server_name(address: &str) -> io::Result<ServerName<'static>> {
    let host = sojourn_net::split_address(address).map_or(address, |(host, _)| host);
    ServerName::try_from(host.to_owned()).map_err(io::Error::other)
}
