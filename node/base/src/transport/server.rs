//! Serves all of a node's gRPC services on one port.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::Mutex;
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::Routes;
use tonic::transport::Server;

use super::admission::{AdmissionPolicy, AdmitAll};
use super::buffers::ClientBufferBudget;
use super::guard::AuthorizationLayer;
use super::incoming::spawn_accept_loop;
use super::limits::TransportLimits;
use super::logouts::LogoutTasks;
use crate::env::{Connection, ConnectionAddresses, Environment, Listener};
use crate::security::NodeTls;

/// The number of HTTP/2 stream errors over a connection's lifetime after which the connection is closed. The
/// value is hyper's default, which must be set explicitly because tonic disables the limit.
const STREAM_ERRORS_PER_CONNECTION_MAX: usize = 1_024;

/// The error that is returned when the gRPC server fails and stops serving.
#[derive(Debug, thiserror::Error)]
#[error("the gRPC server failed: {0}")]
pub struct TransportError(#[from] tonic::transport::Error);

/// A listener that several servers use, one after another. While no server is running, new connections wait
/// in the listen backlog.
#[derive(Clone)]
pub struct SharedListener(Arc<Mutex<Box<dyn Listener>>>);

impl SharedListener {
    /// Wraps `listener` so that it can be cloned and passed from one server to the next.
    #[must_use]
    pub fn new(listener: Box<dyn Listener>) -> Self {
        Self(Arc::new(Mutex::new(listener)))
    }
}

#[async_trait]
impl Listener for SharedListener {
    async fn accept(&mut self) -> io::Result<(Box<dyn Connection>, ConnectionAddresses)> {
        self.0.lock().await.accept().await
    }

    fn local_address(&self) -> io::Result<String> {
        self.0.try_lock().map_err(|_| io::Error::from(io::ErrorKind::WouldBlock))?.local_address()
    }
}

/// Serves `routes` until the future `work` completes, and returns its output.
///
/// This temporary server accepts connections without an [`AdmissionPolicy`] check, so they must not stay open
/// afterward. Each is closed in the background once its in-flight requests have finished.
pub async fn serve_until_future_completes<T>(
    listener: &SharedListener,
    tls: NodeTls,
    routes: Routes,
    limits: &TransportLimits,
    env: &Environment,
    work: impl Future<Output = T>,
) -> T {
    let server = serve(Box::new(listener.clone()), tls, routes, limits, env, std::future::pending());
    tokio::pin!(server, work);
    tokio::select! {
        biased;
        result = &mut work => result,
        // If the server fails, still finish the work. The next server on this listener will report the error.
        _ = &mut server => work.await,
    }
}

/// Serves `routes` to every authenticated caller until `shutdown` completes, and then lets in-flight requests
/// finish.
///
/// # Errors
/// Returns an error if the gRPC server fails.
pub async fn serve(
    listener: Box<dyn Listener>,
    tls: NodeTls,
    routes: Routes,
    limits: &TransportLimits,
    env: &Environment,
    shutdown: impl Future<Output = ()>,
) -> Result<(), TransportError> {
    let admit_all = Arc::new(AdmitAll(ClientBufferBudget::new(limits.client_buffer_bytes_max)));
    serve_with_admission_policy(listener, tls, routes, limits, env, admit_all, shutdown).await
}

/// Serves `routes` like [`serve`], but applies `admission_policy`, which rejects removed nodes and
/// unauthorized clients.
///
/// # Errors
/// Returns an error if the gRPC server fails.
pub async fn serve_with_admission_policy(
    listener: Box<dyn Listener>,
    tls: NodeTls,
    routes: Routes,
    limits: &TransportLimits,
    env: &Environment,
    admission_policy: Arc<dyn AdmissionPolicy>,
    shutdown: impl Future<Output = ()>,
) -> Result<(), TransportError> {
    let incoming =
        ReceiverStream::new(spawn_accept_loop(listener, tls, limits, env, admission_policy.clone()));
    let logouts = LogoutTasks::new(env.spawn.clone());
    let mut server = Server::builder()
        .layer(AuthorizationLayer { admission_policy, spawner: env.spawn.clone(), logouts })
        .max_concurrent_streams(limits.streams_per_connection_max)
        .http2_max_header_list_size(limits.header_list_bytes_max)
        .http2_max_pending_accept_reset_streams(Some(limits.pending_resets_max))
        .http2_max_local_error_reset_streams(Some(
            STREAM_ERRORS_PER_CONNECTION_MAX.max(limits.pending_resets_max),
        ))
        .initial_stream_window_size(limits.stream_window_bytes)
        .initial_connection_window_size(limits.connection_window_bytes)
        .http2_keepalive_interval(Some(Duration::from_millis(limits.keepalive_interval_ms)))
        .http2_keepalive_timeout(Some(Duration::from_millis(limits.keepalive_timeout_ms)))
        .max_connection_age_grace(Duration::from_millis(limits.connection_age_grace_ms));
    if limits.connection_age_max_ms > 0 {
        server = server.max_connection_age(Duration::from_millis(limits.connection_age_max_ms));
    }
    server.add_routes(routes).serve_with_incoming_shutdown(incoming, shutdown).await?;
    Ok(())
}
