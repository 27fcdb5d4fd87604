//! The HTTP server for the operations port. Connections are unauthenticated, so their number, handshakes,
//! request sizes and idle time are limited.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{ConnectInfo, DefaultBodyLimit};
use axum::http::{HeaderValue, Request, StatusCode};
use axum::response::{IntoResponse, Response};
use futures::FutureExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use sojourn_base::env::{Connection, Spawn};
use sojourn_base::security::ServerCertificate;
use sojourn_base::transport::{ConnectionSlot, LogoutTasks, LruConnectionSlots, WriteTimeoutStream};
use sojourn_config::internal::Settings;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tower::ServiceExt;

use crate::run_error::RunError;
use crate::token_endpoints::REVOKE_PATH;

/// How long a connection may take to send the headers of its next request.
const REQUEST_HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum time from receiving a request's headers until its response starts.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a write may block on a client that does not read.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
const REQUEST_HEADER_BYTES_MAX: usize = 64 << 10;
/// The maximum size of a request body, in bytes. It is large enough for the largest access token, which is 16
/// KiB.
const REQUEST_BODY_BYTES_MAX: usize = 32 << 10;
/// How long to wait before trying again after accepting a connection has failed.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The TLS settings of the operations port.
#[derive(Clone)]
pub(crate) struct OperationsTls {
    pub(crate) certificate: Arc<ServerCertificate>,
    handshake_timeout: Duration,
}

impl OperationsTls {
    /// Loads the port's certificate. Returns `None` if the port is disabled or does not use TLS.
    pub(crate) fn load(config: &Settings) -> Result<Option<Self>, RunError> {
        let api = &config.api;
        if config.api.health_listen.is_empty() || !api.uses_tls() {
            return Ok(None);
        }
        let certificate = if api.has_own_certificate() {
            ServerCertificate::load(&api.health_cert_file, &api.health_key_file)
                .map_err(|error| RunError::Health(format!("api.health_cert_file: {error}")))?
        } else {
            // The port serves probes while the database opens, which is before the node loads its certificate.
            ServerCertificate::load(&config.tls.cert_file, &config.tls.key_file)?
        };
        let handshake_timeout = Duration::from_millis(config.transport.handshake_timeout_ms);
        Ok(Some(Self { certificate: Arc::new(certificate), handshake_timeout }))
    }

    async fn accept(&self, stream: Box<dyn Connection>) -> io::Result<Box<dyn Connection>> {
        let handshake = TlsAcceptor::from(self.certificate.server_config()).accept(stream);
        Ok(Box::new(tokio::time::timeout(self.handshake_timeout, handshake).await??))
    }
}

/// Serves `routes` on `address` until the process exits.
///
/// # Errors
/// Fails if the address is in use or does not belong to this machine.
pub(crate) async fn serve_http(
    address: &str,
    connections_max: usize,
    tls: Option<&OperationsTls>,
    routes: Router,
    spawn: &Arc<dyn Spawn>,
) -> io::Result<()> {
    let listener = TcpListener::bind(address).await?;
    let routes = routes.layer(DefaultBodyLimit::max(REQUEST_BODY_BYTES_MAX));
    let slots = LruConnectionSlots::new(connections_max);
    let logouts = LogoutTasks::new(spawn.clone());
    loop {
        match listener.accept().await {
            Ok((stream, from)) => {
                // At the limit, this evicts the connection that has been idle longest, so idle connections
                // cannot lock out health probes.
                let slot = slots.acquire().await;
                let connection =
                    serve_connection(stream, from, slot, tls.cloned(), routes.clone(), logouts.clone());
                spawn.spawn("http.connection", Box::pin(connection));
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept an HTTP connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

async fn serve_connection(
    stream: impl Connection,
    from: SocketAddr,
    slot: ConnectionSlot,
    tls: Option<OperationsTls>,
    routes: Router,
    logouts: LogoutTasks,
) {
    let mut stream: Box<dyn Connection> = Box::new(WriteTimeoutStream::new(stream, WRITE_TIMEOUT));
    if let Some(tls) = &tls {
        stream = match slot.eviction_token.run_until_cancelled(tls.accept(stream)).await {
            Some(Ok(stream)) => stream,
            Some(Err(error)) => {
                tracing::debug!(%from, %error, "TLS handshake on the operations port failed");
                return;
            }
            None => return,
        };
    }
    let service = service_fn(|mut request: Request<Incoming>| {
        slot.mark_active();
        request.extensions_mut().insert(ConnectInfo(from));
        if tls.is_some() {
            // The console reads the browser's scheme from this header. A proxy's value takes precedence, because
            // the browser may have reached the proxy without TLS.
            request.headers_mut().entry("x-forwarded-proto").or_insert(HeaderValue::from_static("https"));
        }
        let path = request.uri().path();
        let is_logout = path == REVOKE_PATH || crate::console::LOGOUT_PATHS.contains(&path);
        let response = handle_request(routes.clone(), request).boxed();
        if is_logout { logouts.run(response, None) } else { response }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_HEADER_TIMEOUT)
        .max_buf_size(REQUEST_HEADER_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    if let Some(Err(error)) = slot.eviction_token.run_until_cancelled(connection).await {
        tracing::debug!(%from, %error, "HTTP connection failed");
    }
}

async fn handle_request(
    routes: Router,
    request: Request<Incoming>,
) -> Result<Response, std::convert::Infallible> {
    // CSRF protection: a browser may attach a cookie or a cached password to a cross-origin request. Browsers
    // set this header, and scripts cannot forge it.
    let site = request.headers().get("sec-fetch-site");
    if !request.method().is_safe() && site.is_some_and(|site| site != "same-origin") {
        return Ok((StatusCode::FORBIDDEN, "cross-origin requests are not allowed\n").into_response());
    }
    let response = tokio::time::timeout(REQUEST_TIMEOUT, routes.oneshot(request)).await;
    response.unwrap_or_else(|_| Ok(StatusCode::REQUEST_TIMEOUT.into_response()))
}

#[cfg(test)]
mod tests {
    use sojourn_base::env::TokioSpawn;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn closes_idle_and_slow_connections() {
        for (sent, status) in [
            ("", ""),
            ("POST / HTTP/1.1\r\nhost:", ""),
            ("POST / HTTP/1.1\r\n\r\n", "HTTP/1.1 200"),
            ("POST / HTTP/1.1\r\ncontent-length: 9\r\n\r\nslow", "HTTP/1.1 408"),
            ("GET /large HTTP/1.1\r\n\r\n", "HTTP/1.1 200"),
        ] {
            let (mut client, server) = tokio::io::duplex(1 << 10);
            client.write_all(sent.as_bytes()).await.unwrap();
            let routes = Router::new()
                .route("/", axum::routing::post(async |body: String| body))
                .route("/large", axum::routing::get(async || "x".repeat(1 << 20)));
            let served = serve_connection(
                server,
                ([127, 0, 0, 1], 1).into(),
                LruConnectionSlots::new(1).acquire().await,
                None,
                routes,
                LogoutTasks::new(Arc::new(TokioSpawn)),
            );
            tokio::time::timeout(REQUEST_HEADER_TIMEOUT + REQUEST_TIMEOUT, served).await.expect(sent);
            let mut response = String::new();
            client.read_to_string(&mut response).await.unwrap();
            assert_eq!(response.get(..12).unwrap_or_default(), status, "{sent}");
        }
    }
}
