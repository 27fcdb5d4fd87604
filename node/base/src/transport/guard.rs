//! A tower layer that authorizes every gRPC request by the caller's certificate.

use std::future::ready;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::{BoxFuture, Either};
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tower::{Layer, Service};

use super::admission::AdmissionPolicy;
use super::incoming::PeerConnection;
use super::logouts::LogoutTasks;
use super::metering::StreamMemoryTracker;
use super::methods::{is_logout_method, is_node_only_path};
use super::open_request::OpenRequest;
use super::rejection::reject_request;
use super::request_body::limit_request_body;
use crate::env::Spawn;
use crate::security::PeerIdentity;
use crate::security::revocations::CERTIFICATE_REVOKED_MESSAGE;
use crate::status::{Failure, Reason};

/// A tower layer that rejects unauthorized gRPC requests:
///
/// - all requests from callers without a valid identity, or with a revoked certificate,
/// - requests from clients to the internal replication and membership services,
/// - requests from removed nodes to the public services.
///
/// Removed nodes may still reach the internal services, because each of those rejects them with its own
/// response.
#[derive(Clone)]
pub(super) struct AuthorizationLayer {
    pub(super) admission_policy: Arc<dyn AdmissionPolicy>,
    pub(super) spawner: Arc<dyn Spawn>,
    pub(super) logouts: LogoutTasks,
}

/// The service that [`AuthorizationLayer`] creates. It authorizes each request, and counts the memory of
/// client requests toward their connection's buffer limit.
#[derive(Clone)]
pub(super) struct AuthorizationService<S> {
    inner: S,
    logouts: LogoutTasks,
    spawner: Arc<dyn Spawn>,
    admission_policy: Arc<dyn AdmissionPolicy>,
}

impl<S> Layer<S> for AuthorizationLayer {
    type Service = AuthorizationService<S>;

    fn layer(&self, inner: S) -> AuthorizationService<S> {
        AuthorizationService {
            inner,
            logouts: self.logouts.clone(),
            spawner: self.spawner.clone(),
            admission_policy: self.admission_policy.clone(),
        }
    }
}

impl<S> Service<Request<Body>> for AuthorizationService<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Future: Send + 'static, Error: Send + 'static>
        + Clone
        + Send
        + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Response<Body>, S::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let connection = request.extensions().get::<PeerConnection>();
        let identity = authorize_request(connection, request.uri().path(), &*self.admission_policy);
        let is_logout = identity.is_ok() && is_logout_method(request.uri().path());
        let account = connection.and_then(|connection| connection.connection_memory_account.clone());
        let open_request =
            account.as_ref().map(|account| OpenRequest::new(account, OpenRequest::head_bytes(&request)));
        if let Some(open_request) = &open_request {
            request = request.map(|body| open_request.track_request_body(body));
        }
        let mut meter = None;
        let response = match identity {
            Ok(identity) => {
                match account.clone() {
                    Some(account) => {
                        meter = Some(StreamMemoryTracker::attach_to_request(account, &mut request))
                    }
                    None => limit_request_body(&mut request, None),
                }
                request.extensions_mut().insert(identity);
                let turn = self.admission_policy.wait_for_turn(request.uri().path(), request.headers());
                // Only the original is known to be ready.
                let clone = self.inner.clone();
                let mut inner = std::mem::replace(&mut self.inner, clone);
                let spawner = self.spawner.clone();
                Either::Right(async move {
                    if let Some(turn) = turn
                        && let Err(failure) = turn.await
                    {
                        return Ok(reject_request(request.into_body(), failure, &*spawner));
                    }
                    inner.call(request).await
                })
            }
            Err(failure) => {
                Either::Left(ready(Ok(reject_request(request.into_body(), failure, &*self.spawner))))
            }
        };
        let response = Box::pin(async move {
            let response = response.await?;
            drop(meter);
            Ok(match open_request {
                Some(open_request) => open_request.track_response(response).await,
                None => response,
            })
        });
        if is_logout { self.logouts.run(response, account.as_ref()) } else { response }
    }
}

/// Returns the caller's identity if the caller may call the method at `path`.
fn authorize_request(
    connection: Option<&PeerConnection>,
    path: &str,
    admission: &dyn AdmissionPolicy,
) -> Result<PeerIdentity, Failure> {
    let identity = match connection.map(|connection| &connection.identity) {
        Some(Ok(identity)) => identity.clone(),
        Some(Err(reason)) => return Err(Failure::new(Reason::BadCertificate, reason.to_string())),
        None => return Err(Failure::new(Reason::BadCertificate, "no certificate was presented")),
    };
    let presented = connection.and_then(|connection| connection.presented.as_deref());
    if let Some(presented) = presented.filter(|presented| presented.was_revoked_at_handshake) {
        admission.report_revoked_certificate(&presented.certificate, path);
        return Err(Failure::new(Reason::BadCertificate, CERTIFICATE_REVOKED_MESSAGE));
    }
    let is_internal = is_node_only_path(path);
    let is_node = matches!(identity, PeerIdentity::Node { .. });
    if is_internal && !is_node {
        let message = format!("only nodes may call {path}, and {identity} is not a node");
        return Err(Failure::new(Reason::NodeCertificateRequired, message));
    }
    if is_node && !is_internal && admission.is_removed(&identity) {
        let message =
            format!("{identity} was removed from the cluster, so its certificate is no longer accepted");
        return Err(Failure::new(Reason::NodeRemoved, message));
    }
    admission.may_call(&identity, path)?;
    // This comes last, because `may_call` applies the latest rules. The error is transient, because the caller may already
    // have a new certificate for its next connection.
    if presented.is_some_and(|presented| presented.registry.is_revoked(&presented.certificate)) {
        return Err(Failure::new(
            Reason::NotReady,
            "this connection is closing, because its certificate was revoked",
        ));
    }
    Ok(identity)
}
