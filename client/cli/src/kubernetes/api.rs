//! A minimal client for the Kubernetes API, which authenticates with the pod's service account.
//!
//! The commands send only a few requests, so each request opens its own connection.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST, USER_AGENT};
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value as Json;
use sojourn_files::pem;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use tokio_rustls::TlsConnector;

use super::read_text_file;

/// The directory in which Kubernetes mounts the service account's token, CA certificate and namespace.
const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// The largest accepted response. A Secret has at most 1 MiB of data.
const RESPONSE_BYTES_MAX: usize = 8 << 20;

/// A failed request to the Kubernetes API.
#[derive(Debug, thiserror::Error)]
pub(super) enum ApiError {
    #[error("cannot reach the Kubernetes API for {request}: {cause}")]
    Unreachable { request: String, cause: Box<dyn Error + Send + Sync> },
    #[error("the Kubernetes API rejected {request} with status {status}: {message}")]
    Rejected { request: String, status: StatusCode, message: String },
}

impl From<ApiError> for CliError {
    fn from(error: ApiError) -> Self {
        Self::Other(error.to_string())
    }
}

/// The API server of the Kubernetes cluster in which this process runs.
pub(super) struct KubernetesApi {
    /// The namespace of this pod.
    pub(super) namespace: String,
    address: String,
    server_name: ServerName<'static>,
    tls: TlsConnector,
}

impl KubernetesApi {
    /// Reads the API server's address and CA certificate from the pod's environment.
    pub(super) fn from_pod_environment() -> Result<Self, CliError> {
        let variable = |name| {
            std::env::var(name).map_err(|_| {
                CliError::Usage(format!("this command works only in a Kubernetes pod: {name} is not set"))
            })
        };
        let host = variable("KUBERNETES_SERVICE_HOST")?;
        let port = variable("KUBERNETES_SERVICE_PORT")?;
        let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        let server_name = ServerName::try_from(host)
            .map_err(|error| CliError::Usage(format!("KUBERNETES_SERVICE_HOST is invalid: {error}")))?;
        let tls = build_tls_config(&read_service_account_file("ca.crt")?).map_err(|error| {
            CliError::Other(format!("cannot use the Kubernetes API's CA certificate: {error}"))
        })?;
        let namespace = read_service_account_file("namespace")?;
        Ok(Self { namespace, address, server_name, tls: Arc::new(tls).into() })
    }

    /// Returns the object at `path`, or `None` if it does not exist.
    pub(super) async fn get(&self, path: &str) -> Result<Option<Json>, ApiError> {
        none_if_not_found(self.request(Method::GET, path, None).await)
    }

    /// Adds `object` to the collection at `path`. Fails if an object with its name exists.
    pub(super) async fn create(&self, path: &str, object: &Json) -> Result<(), ApiError> {
        self.request(Method::POST, path, Some(("application/json", object))).await.map(drop)
    }

    /// Creates or updates the object at `path` with server-side apply. Unlike [`Self::create`], this request
    /// has the object's name in its path, so RBAC can restrict it to that name.
    pub(super) async fn apply(&self, path: &str, object: &Json) -> Result<(), ApiError> {
        let path = format!("{path}?fieldManager=sojourn&force=true");
        self.request(Method::PATCH, &path, Some(("application/apply-patch+yaml", object))).await.map(drop)
    }

    /// Deletes the object at `path`, if it exists.
    pub(super) async fn delete(&self, path: &str) -> Result<(), ApiError> {
        none_if_not_found(self.request(Method::DELETE, path, None).await).map(drop)
    }

    /// Sends a request with an optional content type and body, and returns the body of a successful response.
    async fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<(&str, &Json)>,
    ) -> Result<Json, ApiError> {
        let request = format!("{method} {path}");
        let response = tokio::time::timeout(REQUEST_TIMEOUT, self.exchange(method, path, body)).await;
        let (status, body) = match response.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(response) => response,
            Err(cause) => return Err(ApiError::Unreachable { request, cause }),
        };
        let parsed = serde_json::from_slice::<Json>(&body);
        if status.is_success() {
            return parsed.map_err(|error| ApiError::Unreachable { request, cause: error.into() });
        }
        let message = parsed.unwrap_or_default()["message"].as_str().unwrap_or("no details").to_owned();
        Err(ApiError::Rejected { request, status, message })
    }

    async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: Option<(&str, &Json)>,
    ) -> Result<(StatusCode, Bytes), Box<dyn Error + Send + Sync>> {
        // The kubelet rotates the token, so read it for each request.
        let token = read_service_account_file("token")?;
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(HOST, &self.address)
            .header(USER_AGENT, "sojourn")
            .header(ACCEPT, "application/json")
            .header(AUTHORIZATION, format!("Bearer {token}"));
        let request = match body {
            Some((content_type, object)) => {
                request.header(CONTENT_TYPE, content_type).body(Full::<Bytes>::from(object.to_string()))?
            }
            None => request.body(Full::default())?,
        };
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

fn none_if_not_found(response: Result<Json, ApiError>) -> Result<Option<Json>, ApiError> {
    match response {
        Err(ApiError::Rejected { status: StatusCode::NOT_FOUND, .. }) => Ok(None),
        other => other.map(Some),
    }
}

fn read_service_account_file(name: &str) -> Result<String, CliError> {
    Ok(read_text_file(&Path::new(SERVICE_ACCOUNT_DIR).join(name))?.trim().to_owned())
}

fn build_tls_config(ca_pem: &str) -> Result<ClientConfig, Box<dyn Error>> {
    let mut roots = RootCertStore::empty();
    for certificate in pem::parse_certificates(ca_pem)? {
        roots.add(certificate)?;
    }
    let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    Ok(builder.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth())
}
