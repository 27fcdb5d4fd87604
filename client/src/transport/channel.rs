//! Creates gRPC channels that run over the client's `Connector` and TLS.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use parking_lot::RwLock;
use rustls::pki_types::ServerName;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;

use super::connector::{Connection, Connector};
use super::identity::ExpectedNodeIdentity;
use super::tls::TlsCredentials;
use crate::config::{ClientConfig, ConfigError, TlsConfig};

/// How long a connection may be idle before the client sends an HTTP/2 keepalive ping.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// How long the client waits for the response to a keepalive ping before it closes the connection.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(5);
const HEADER_LIST_BYTES_MAX: u32 = 16 << 10;
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;

type TlsConnection = TlsStream<Box<dyn Connection>>;

/// Creates mTLS gRPC channels to nodes.
pub(crate) struct Dialer {
    connector: Arc<dyn Connector>,
    credentials: Arc<RwLock<Arc<TlsCredentials>>>,
    cluster_id: String,
    connect_timeout: Duration,
    address_overrides: BTreeMap<String, String>,
}

impl Dialer {
    /// Creates a dialer and parses its certificates. It does not connect yet.
    ///
    /// # Errors
    /// Fails if a certificate or the key is invalid.
    pub(crate) fn new(config: &ClientConfig, connector: Arc<dyn Connector>) -> Result<Self, ConfigError> {
        Ok(Self {
            connector,
            credentials: Arc::new(RwLock::new(Arc::new(TlsCredentials::parse(&config.tls)?))),
            cluster_id: config.cluster_id.clone(),
            connect_timeout: Duration::from_millis(config.connect_timeout_ms.into()),
            address_overrides: config.address_overrides.clone(),
        })
    }

    /// Replaces the certificates for all new connections, including reconnections of existing channels.
    ///
    /// # Errors
    /// Fails if a certificate or the key is invalid. The previous certificates then stay in use.
    pub(crate) fn reload_credentials(&self, tls: &TlsConfig) -> Result<(), ConfigError> {
        let renewed = Arc::new(TlsCredentials::parse(tls)?);
        *self.credentials.write() = renewed;
        Ok(())
    }

    /// Returns a channel that connects on first use and reconnects after a failure. If `region_and_name` is
    /// set, the server's certificate must name that node.
    pub(crate) fn create_channel(&self, address: &str, region_and_name: Option<(String, String)>) -> Channel {
        let target = self.address_overrides.get(address).map_or(address, String::as_str).to_owned();
        let expected = ExpectedNodeIdentity { cluster_id: self.cluster_id.clone(), region_and_name };
        let connector = self.connector.clone();
        let timeout = self.connect_timeout;
        let credentials = self.credentials.clone();
        endpoint_with_http2_settings().connect_with_connector_lazy(service_fn(move |_: Uri| {
            let connector = connector.clone();
            let target = target.clone();
            // Read the credentials for each connection, so that a reconnection uses reloaded certificates.
            let tls = credentials.read().client_config_for(expected.clone());
            async move {
                let tls = TlsConnector::from(Arc::new(tls.map_err(io::Error::other)?));
                let secure = sojourn_net::connect_with_retry_after_stall(timeout, || {
                    connect_tls(&*connector, &tls, &target)
                });
                secure.await.map(TokioIo::new).map_err(|error| {
                    io::Error::new(error.kind(), format!("cannot connect to {target}: {error}"))
                })
            }
        }))
    }
}

async fn connect_tls(
    connector: &dyn Connector,
    tls: &TlsConnector,
    target: &str,
) -> io::Result<TlsConnection> {
    let stream = connector.connect(target).await?;
    tls.connect(tls_server_name(target), stream).await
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

/// Returns the TLS server name (SNI) for `target`. It is only a hint, because a node is identified by the URI
/// in its certificate.
fn tls_server_name(target: &str) -> ServerName<'static> {
    let host = sojourn_net::split_address(target).map_or(target, |(host, _)| host);
    ServerName::try_from(host.to_owned())
        .unwrap_or(ServerName::IpAddress(std::net::Ipv4Addr::LOCALHOST.into()))
}
