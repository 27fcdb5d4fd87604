//! Downloads a provider's JSON documents over the node's network.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, HOST, USER_AGENT};
use http::{Request, StatusCode, Uri};
use http_body_util::{BodyExt, Empty, Limited};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;
use sojourn_base::env::Environment;
use sojourn_config::is_secure_url;
use sojourn_files::{pem, text};
use tokio_rustls::TlsConnector;
use tower::BoxError;

use crate::response::JSON;

const FETCH_TIMEOUT: Duration = Duration::from_secs(15);
const DOCUMENT_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    #[error("{0:?} is neither an https:// URL nor an http:// URL with a loopback host")]
    InsecureUrl(String),
    #[error("{url}: {source}")]
    Request { url: String, source: BoxError },
    #[error("{0}")]
    Content(&'static str),
    #[error("issuer is {configured:?}, but the discovery document names {discovered:.200}")]
    WrongIssuer { configured: String, discovered: String },
    #[error("ca_file, or the system's trust store if it is not set, contains no usable CA certificate")]
    NoTrustedCa,
}

pub(super) struct Fetcher {
    tls: TlsConnector,
    has_trusted_ca: bool,
}

impl Fetcher {
    /// Creates a fetcher that trusts the CAs in `ca_file`, or the system's CAs if it is empty.
    pub(super) fn new(ca_file: &Path) -> Result<Self, String> {
        let certificates = if ca_file.as_os_str().is_empty() {
            rustls_native_certs::load_native_certs().certs
        } else {
            let unusable = |error: String| format!("cannot use {}: {error}", text::display_path(ca_file));
            let text = text::read_pem(ca_file).map_err(|error| unusable(error.to_string()))?;
            pem::parse_certificates(&text).map_err(|error| unusable(error.to_string()))?
        };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates);
        let has_trusted_ca = !roots.is_empty();
        let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?;
        let tls = Arc::new(config.with_root_certificates(roots).with_no_client_auth()).into();
        Ok(Self { tls, has_trusted_ca })
    }

    pub(super) async fn get_json(&self, url: &str, env: &Environment) -> Result<Value, FetchError> {
        if !is_secure_url(url) {
            return Err(FetchError::InsecureUrl(url.to_owned()));
        }
        if url.starts_with("https:") && !self.has_trusted_ca {
            return Err(FetchError::NoTrustedCa);
        }
        let fetched = tokio::time::timeout(FETCH_TIMEOUT, self.get(url, env)).await;
        fetched
            .unwrap_or_else(|timeout| Err(timeout.into()))
            .and_then(|body| Ok(serde_json::from_slice(&body)?))
            .map_err(|source| FetchError::Request { url: url.to_owned(), source })
    }

    async fn get(&self, url: &str, env: &Environment) -> Result<Bytes, BoxError> {
        let url: Uri = url.parse()?;
        let host = url.host().unwrap_or_default();
        let uses_tls = url.scheme_str() == Some("https");
        let port = url.port_u16().unwrap_or(if uses_tls { 443 } else { 80 });
        let mut stream = env.network.connect(&format!("{host}:{port}")).await?;
        if uses_tls {
            let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())?;
            let handshake = self.tls.connect(name, stream).await;
            stream = Box::new(handshake.map_err(|error| format!("TLS failed ({error}); check ca_file"))?);
        }
        let request = Request::get(url.path_and_query().map_or("/", |path| path.as_str()))
            .header(HOST, url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}")))
            .header(ACCEPT, format!("{JSON}, application/jwk-set+json"))
            .header(USER_AGENT, "sojourn")
            .body(Empty::<Bytes>::new())?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        let exchange = async {
            let response = sender.send_request(request).await?;
            if response.status() != StatusCode::OK {
                return Err(format!("the response has status {}", response.status()).into());
            }
            Ok(Limited::new(response.into_body(), DOCUMENT_BYTES_MAX).collect().await?.to_bytes())
        };
        // hyper performs I/O only while `connection` is polled. If the server closes it, the rest of the
        // response can still be read.
        tokio::select! {
            body = exchange => body,
            Err(error) = connection => Err(error.into()),
        }
    }
}
