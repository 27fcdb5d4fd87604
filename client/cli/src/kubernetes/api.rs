//! A minimal client for the Kubernetes API, which authenticates with the pod's service account.

use std::path::Path;

use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use http::{Method, Request, StatusCode};
use serde_json::{Value as Json, json};
use sojourn_toolkit::error::CliError;

use super::https::{HttpsClient, HttpsError};
use super::read_text_file;

/// The directory in which Kubernetes mounts the service account's token, CA certificate and namespace.
const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// A failed request to the Kubernetes API.
#[derive(Debug, thiserror::Error)]
pub(super) enum ApiError {
    #[error("cannot reach the Kubernetes API for {request}: {cause}")]
    Unreachable { request: String, cause: HttpsError },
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
    client: HttpsClient,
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
        let client = HttpsClient::new(&address, &read_service_account_file("ca.crt")?).map_err(|error| {
            CliError::Other(format!("cannot use the Kubernetes API at {address}: {error}"))
        })?;
        let namespace = read_service_account_file("namespace")?;
        Ok(Self { namespace, client })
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

    /// Changes the fields in `patch` of the object at `path`.
    pub(super) async fn merge(&self, path: &str, patch: &Json) -> Result<(), ApiError> {
        self.request(Method::PATCH, path, Some(("application/merge-patch+json", patch))).await.map(drop)
    }

    /// Deletes the object at `path`, if it exists.
    pub(super) async fn delete(&self, path: &str) -> Result<(), ApiError> {
        none_if_not_found(self.request(Method::DELETE, path, None).await).map(drop)
    }

    /// Returns the user that another pod's token authenticates. Unlike a `TokenReview`, this needs no cluster-wide role.
    pub(super) async fn describe_token(&self, token: &str) -> Result<Json, ApiError> {
        let path = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
        let review = json!({ "apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview" });
        let response =
            self.request_as(Some(token), Method::POST, path, Some(("application/json", &review))).await?;
        Ok(response["status"]["userInfo"].clone())
    }

    /// Sends a request with an optional content type and body, and returns the body of a successful response.
    async fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<(&str, &Json)>,
    ) -> Result<Json, ApiError> {
        self.request_as(None, method, path, body).await
    }

    /// Uses this pod's token, unless `token` is set.
    async fn request_as(
        &self,
        token: Option<&str>,
        method: Method,
        path: &str,
        body: Option<(&str, &Json)>,
    ) -> Result<Json, ApiError> {
        let request = format!("{method} {path}");
        let (status, body) = match self.exchange(token, method, path, body).await {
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
        token: Option<&str>,
        method: Method,
        path: &str,
        body: Option<(&str, &Json)>,
    ) -> Result<(StatusCode, Bytes), HttpsError> {
        // The kubelet rotates the token, so read it for each request.
        let token = token.map_or_else(|| read_service_account_file("token"), |token| Ok(token.to_owned()))?;
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(ACCEPT, "application/json")
            .header(AUTHORIZATION, format!("Bearer {token}"));
        match body {
            Some((content_type, object)) => {
                self.client.send(request.header(CONTENT_TYPE, content_type), object.to_string().into()).await
            }
            None => self.client.send(request, Bytes::new()).await,
        }
    }
}

fn none_if_not_found(response: Result<Json, ApiError>) -> Result<Option<Json>, ApiError> {
    match response {
        Err(ApiError::Rejected { status: StatusCode::NOT_FOUND, .. }) => Ok(None),
        other => other.map(Some),
    }
}

pub(super) fn read_service_account_file(name: &str) -> Result<String, CliError> {
    Ok(read_text_file(&Path::new(SERVICE_ACCOUNT_DIR).join(name))?.trim().to_owned())
}
