//! The HTTP server for the operations port. Connections are unauthenticated, so their number, request sizes
//! and idle time are limited.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{ConnectInfo, DefaultBodyLimit};
use axum::http::{Request, StatusCode};
use axum::response::{IntoResponse, Response};
use futures::FutureExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use sojourn_base::env::{Connection, Spawn};
use sojourn_base::transport::{ConnectionSlot, LogoutTasks, LruConnectionSlots, WriteTimeoutStream};
use tokio::net::TcpListener;
use tower::ServiceExt;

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

/// Serves `routes` on `address` until the process exits.
///
/// # Errors
/// Fails if the address is in use or does not belong to this machine.
pub(crate) async fn serve_http(
    address: &str,
    connections_max: usize,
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
                let connection = serve_connection(stream, from, slot, routes.clone(), logouts.clone());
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
    routes: Router,
    logouts: LogoutTasks,
) {
    let service = service_fn(|mut request: Request<Incoming>| {
        slot.mark_active();
        request.extensions_mut().insert(ConnectInfo(from));
        let path = request.uri().path();
        let is_logout = path == REVOKE_PATH || crate::console::LOGOUT_PATHS.contains(&path);
        let response = handle_request(routes.clone(), request).boxed();
        if is_logout { logouts.run(response, None) } else { response }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_HEADER_TIMEOUT)
        .max_buf_size(REQUEST_HEADER_BYTES_MAX)
        .serve_connection(TokioIo::new(WriteTimeoutStream::new(stream, WRITE_TIMEOUT)), service);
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
