//! TLS setup for the echo server, raw gRPC channels and Redis connections. It matches the TLS that clients
//! and nodes use.

use std::ffi::OsString;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;

use hyper_util::rt::TokioIo;
use rustls::crypto::ring;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use sojourn_files::{pem, text};
use sojourn_toolkit::cluster::ClusterState;
use sojourn_toolkit::error::CliError;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;

/// The HTTP/2 flow-control window per stream, in bytes. It equals a node's window, so that the echo server is
/// comparable with a node. The client library uses a different size.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 2 << 20;
/// The HTTP/2 flow-control window per connection, in bytes. It equals a node's window, so that the echo
/// server is comparable with a node.
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 8 << 20;

/// Builds a server configuration for TLS 1.3 that requires client certificates.
pub(crate) fn server_config(ca: &Path, cert: &Path, key: &Path) -> Result<Arc<ServerConfig>, CliError> {
    let provider = Arc::new(ring::default_provider());
    let verifier =
        WebPkiClientVerifier::builder_with_provider(Arc::new(load_root_store(ca)?), provider.clone()).build();
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])
        .map_err(|error| invalid_file_error(ca, error))?
        .with_client_cert_verifier(verifier.map_err(|error| invalid_file_error(ca, error))?)
        .with_single_cert(load_certificates(cert)?, load_private_key(key)?)
        .map_err(|error| invalid_file_error(cert, error))?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config))
}

/// Opens a gRPC channel to `address` (`host:port`), authenticating with the cluster's client certificate.
pub(crate) async fn connect_channel(state: &ClusterState, address: &str) -> Result<Channel, CliError> {
    let tls = connector(state, vec![b"h2".to_vec()])?;
    let target = address.to_owned();
    let unreachable = |error| CliError::ClusterUnreachable(format!("cannot connect to {address}: {error}"));
    // The scheme is `http` because the connector below performs the TLS handshake, not tonic.
    Endpoint::from_shared(format!("http://{address}"))
        .map_err(unreachable)?
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .connect_with_connector(service_fn(move |_: Uri| {
            let tls = tls.clone();
            let target = target.clone();
            async move {
                let stream = TcpStream::connect(target).await?;
                stream.set_nodelay(true)?;
                let name = ServerName::IpAddress(Ipv4Addr::LOCALHOST.into());
                Ok::<_, std::io::Error>(TokioIo::new(tls.connect(name, stream).await?))
            }
        }))
        .await
        .map_err(unreachable)
}

/// Returns a TLS client for Redis ports that present a certificate of the cluster.
pub(crate) fn redis_connector(state: &ClusterState) -> Result<TlsConnector, CliError> {
    connector(state, Vec::new())
}

/// Returns the arguments that make a Redis server trust the cluster's CA and present its first node's
/// certificate.
pub(crate) fn redis_server_certificate_args(state: &ClusterState) -> [OsString; 6] {
    let node_name = state.nodes.first().map(|node| node.name.as_str()).unwrap_or_default();
    let node_file = |extension| state.ca_file.with_file_name(format!("{node_name}.{extension}")).into();
    [
        "--tls-ca-cert-file".into(),
        state.ca_file.clone().into(),
        "--tls-cert-file".into(),
        node_file("pem"),
        "--tls-key-file".into(),
        node_file("key"),
    ]
}

fn connector(state: &ClusterState, alpn_protocols: Vec<Vec<u8>>) -> Result<TlsConnector, CliError> {
    let mut config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_protocol_versions(&[&TLS13])
        .map_err(|error| invalid_file_error(&state.cert_file, error))?
        .with_root_certificates(load_root_store(&state.ca_file)?)
        .with_client_auth_cert(load_certificates(&state.cert_file)?, load_private_key(&state.key_file)?)
        .map_err(|error| invalid_file_error(&state.cert_file, error))?;
    config.alpn_protocols = alpn_protocols;
    Ok(Arc::new(config).into())
}

fn load_root_store(file: &Path) -> Result<RootCertStore, CliError> {
    let mut roots = RootCertStore::empty();
    for certificate in load_certificates(file)? {
        roots.add(certificate).map_err(|error| invalid_file_error(file, error))?;
    }
    Ok(roots)
}

fn load_certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, CliError> {
    pem::parse_certificates(&read_pem_file(file)?).map_err(|error| invalid_file_error(file, error))
}

fn load_private_key(file: &Path) -> Result<PrivateKeyDer<'static>, CliError> {
    pem::parse_private_key(&read_pem_file(file)?).map_err(|error| invalid_file_error(file, error))
}

fn read_pem_file(file: &Path) -> Result<String, CliError> {
    text::read_pem(file).map(|text| text.as_str().to_owned()).map_err(|error| invalid_file_error(file, error))
}

fn invalid_file_error(file: &Path, error: impl std::fmt::Display) -> CliError {
    CliError::Other(format!("cannot use {}: {error}", file.display()))
}
