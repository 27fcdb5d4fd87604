//! Implements `sojournd --health`, which requests `/readyz` from the node on this machine.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::header::HOST;
use axum::http::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use sojourn_base::env::Connection;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tower::BoxError;

/// How long to wait for the node to respond.
const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Checks that the node whose operations port is at `address` is ready.
///
/// # Errors
/// Fails if `address` is empty, or if the node is not ready or does not respond.
pub(crate) async fn check_node_ready(address: &str, uses_tls: bool) -> Result<(), String> {
    if address.is_empty() {
        return Err("cannot check the node's health because api.health_listen is not set".to_owned());
    }
    let response = tokio::time::timeout(HEALTH_CHECK_TIMEOUT, fetch_readyz_status(address, uses_tls)).await;
    match response.map_err(|_| format!("{address} did not respond in time"))? {
        Ok(StatusCode::OK) => Ok(()),
        Ok(_) => Err(format!("the node at {address} is not ready")),
        Err(error) => Err(format!("{address} did not respond: {error}")),
    }
}

async fn fetch_readyz_status(address: &str, uses_tls: bool) -> Result<StatusCode, BoxError> {
    let stream = TokioIo::new(connect(address, uses_tls).await?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake::<_, Body>(stream).await?;
    let request = Request::get("/readyz").header(HOST, address).body(Body::empty())?;
    // hyper performs I/O only while `connection` is polled, so it must run alongside the request.
    tokio::select! {
        response = sender.send_request(request) => Ok(response?.status()),
        closed = connection => Err(closed.err().map_or_else(|| "the connection was closed".into(), Into::into)),
    }
}

async fn connect(address: &str, uses_tls: bool) -> Result<Box<dyn Connection>, BoxError> {
    // `address` may be a wildcard such as `0.0.0.0`. Connecting to it reaches the local machine.
    let stream = TcpStream::connect(address).await?;
    if !uses_tls {
        return Ok(Box::new(stream));
    }
    let provider = ring::default_provider();
    let verifier = AcceptAnyCertificate(provider.signature_verification_algorithms);
    let config = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    let name = ServerName::from(stream.peer_addr()?.ip());
    Ok(Box::new(TlsConnector::from(Arc::new(config)).connect(name, stream).await?))
}

/// Skips certificate verification, as Kubernetes probes do. The request has no secret, and stays on this machine.
/// The certificate need not name the listen address, and differs from its file until the node has reloaded it.
#[derive(Debug)]
struct AcceptAnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AcceptAnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
