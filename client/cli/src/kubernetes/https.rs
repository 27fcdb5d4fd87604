//! A minimal HTTPS client. The commands send only a few requests, so each request opens its own connection.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{HOST, USER_AGENT};
use http::{StatusCode, request};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use sojourn_files::pem;
use sojourn_toolkit::host;
use tokio_rustls::TlsConnector;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// The largest accepted response. A Secret has at most 1 MiB of data.
const RESPONSE_BYTES_MAX: usize = 8 << 20;

/// An error of the network, TLS or HTTP.
pub(super) type HttpsError = Box<dyn Error + Send + Sync>;

/// A client for one server.
pub(super) struct HttpsClient {
    address: String,
    server_name: ServerName<'static>,
    tls: TlsConnector,
}

impl HttpsClient {
    /// Creates a client for a `host:port` address that trusts only the certificates in `ca_pem`.
    pub(super) fn new(address: &str, ca_pem: &str) -> Result<Self, HttpsError> {
        let (host, _) = sojourn_net::split_address(address).ok_or("expected a host:port address")?;
        let server_name = ServerName::try_from(host.to_owned())?;
        let mut roots = RootCertStore::empty();
        for certificate in pem::parse_certificates(ca_pem)? {
            roots.add(certificate)?;
        }
        let tls = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Self { address: address.to_owned(), server_name, tls: Arc::new(tls).into() })
    }

    /// Returns the status and body of the response.
    pub(super) async fn send(
        &self,
        request: request::Builder,
        body: Bytes,
    ) -> Result<(StatusCode, Bytes), HttpsError> {
        tokio::time::timeout(REQUEST_TIMEOUT, self.send_without_timeout(request, body)).await?
    }

    pub(super) async fn send_without_timeout(
        &self,
        request: request::Builder,
        body: Bytes,
    ) -> Result<(StatusCode, Bytes), HttpsError> {
        let request =
            request.header(HOST, &self.address).header(USER_AGENT, "sojourn").body(Full::new(body))?;
        let stream = sojourn_net::connect(&self.address).await?;
        let stream = self.tls.connect(self.server_name.clone(), stream).await?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        // The task ends when `sender` is dropped. Its errors also fail the request.
        host::spawn(connection);
        let response = sender.send_request(request).await?;
        let status = response.status();
        let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await?;
        Ok((status, body.to_bytes()))
    }
}
