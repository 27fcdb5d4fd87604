//! Accepts and serves connections, and limits their memory and how long they stay open without an API key.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, poll_fn};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use sojourn_base::env::{Connection, Listener, Spawn};
use sojourn_base::transport::{ConnectionSlot, WriteTimeoutStream};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;

use crate::connection_state::{ConnectionState, READ_TIMEOUT, REQUEST_HEADER_BYTES_MAX};
use crate::pacing::{PacedStream, ReadTurn};
use crate::request::start_request;
use crate::server::HttpServer;

/// How long to wait after `accept` fails, for example because the process has run out of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// How long the requests in flight have to finish when their connection is closed.
const CLOSE_GRACE_PERIOD: Duration = Duration::from_secs(10);
/// The buffer memory that each connection may always use, in bytes. Any excess counts against the budget that
/// all clients share.
const BASE_BUFFER_BYTES_PER_CONNECTION: usize = 128 << 10;

/// Runs the tasks of HTTP/2 streams through the node's spawner. They end with their connection, which frees
/// their buffers.
#[derive(Clone)]
struct StreamExecutor {
    spawn: Arc<dyn Spawn>,
    connection_closed: CancellationToken,
}

impl<Task: Future<Output = ()> + Send + 'static> hyper::rt::Executor<Task> for StreamExecutor {
    fn execute(&self, task: Task) {
        let task = self.connection_closed.clone().run_until_cancelled_owned(task);
        self.spawn.spawn("http.stream", task.map(drop).boxed());
    }
}

impl HttpServer {
    /// Accepts connections until `stopping` is canceled. Open connections then finish their requests and close.
    pub async fn serve(self, mut listener: Box<dyn Listener>, stopping: CancellationToken) {
        let server = Arc::new(self);
        for provider in server.providers.values() {
            let run = Box::pin(provider.clone().run(stopping.clone()));
            server.env.spawn.spawn_worker("http.oidc_keys", stopping.clone(), run);
        }
        while let Some(accepted) = stopping.run_until_cancelled(listener.accept()).await {
            match accepted {
                Ok((stream, addresses)) => {
                    let slot = server.anonymous_slots.acquire().await;
                    let from = addresses.peer_address;
                    let connection = serve_connection(server.clone(), stream, from, slot, stopping.clone());
                    server.env.spawn.spawn("http.api_connection", Box::pin(connection));
                }
                Err(error) => {
                    sojourn_base::warn!(%error, "cannot accept a connection on the HTTP port");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    }
}

async fn serve_connection(
    server: Arc<HttpServer>,
    stream: Box<dyn Connection>,
    peer_address: String,
    anonymous_slot: ConnectionSlot,
    stopping: CancellationToken,
) {
    let stream = Box::new(WriteTimeoutStream::new(stream, server.limits.write_timeout()));
    let state = Arc::new(ConnectionState::new(
        peer_address,
        server.anonymous_buffer_budget.register_connection(),
        server.client_buffer_budget.register_connection(BASE_BUFFER_BYTES_PER_CONNECTION),
    ));
    let close_gracefully = stopping.child_token();
    tokio::select! {
        // An evicted connection must not read any more.
        biased;
        () = enforce_connection_limits(&server, &state, anonymous_slot, &close_gracefully) => {}
        () = state.anonymous_memory.close_connection_token().cancelled() => {}
        () = state.authenticated_memory.close_connection_token().cancelled() => {}
        result = serve_requests(&server, &state, stream, &close_gracefully) => if let Err(error) = result {
            sojourn_base::debug!(from = state.peer_address, %error, "a connection to the HTTP port failed");
        }
    }
}

/// Returns when the connection must be closed.
async fn enforce_connection_limits(
    server: &HttpServer,
    state: &ConnectionState,
    anonymous_slot: ConnectionSlot,
    close_gracefully: &CancellationToken,
) {
    tokio::select! {
        () = anonymous_slot.eviction_token.cancelled() => return,
        () = tokio::time::sleep(READ_TIMEOUT) => {}
        () = state.authenticated.cancelled() => {
            drop(anonymous_slot);
            state.retained_anonymous_memory.lock().resize(0);
            let slot = server.authenticated_slots.acquire().await;
            state.authenticated_slot.get_or_init(|| slot).eviction_token.cancelled().await;
        }
    }
    close_gracefully.cancel();
    let slot = server.closing_slots.acquire().await;
    slot.eviction_token.run_until_cancelled(tokio::time::sleep(CLOSE_GRACE_PERIOD)).await;
}

async fn serve_requests(
    server: &Arc<HttpServer>,
    state: &Arc<ConnectionState>,
    mut stream: Box<dyn Connection>,
    close_gracefully: &CancellationToken,
) -> Result<(), tower::BoxError> {
    if let Some(config) = server.tls_config() {
        let handshake = TlsAcceptor::from(config).accept(stream);
        let timeout = Duration::from_millis(server.limits.handshake_timeout_ms);
        stream = Box::new(tokio::time::timeout(timeout, handshake).await??);
    }
    let connection_closed = CancellationToken::new();
    let _end_streams = connection_closed.clone().drop_guard();
    let executor = StreamExecutor { spawn: server.env.spawn.clone(), connection_closed };
    serve_http(server.clone(), state.clone(), stream, executor, close_gracefully.clone()).await
}

/// Serves HTTP/1.1 or HTTP/2 on `stream`. This is not an `async fn`, because the compiler cannot prove that a
/// future is `Send` if it holds hyper's connection across an `await`.
fn serve_http(
    server: Arc<HttpServer>,
    state: Arc<ConnectionState>,
    stream: Box<dyn Connection>,
    executor: StreamExecutor,
    close_gracefully: CancellationToken,
) -> BoxFuture<'static, Result<(), tower::BoxError>> {
    let limits = &server.limits;
    let mut builder = Builder::new(executor);
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(READ_TIMEOUT)
        .max_buf_size(REQUEST_HEADER_BYTES_MAX as usize);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(limits.streams_per_connection_max)
        .max_header_list_size(REQUEST_HEADER_BYTES_MAX)
        .max_pending_accept_reset_streams(limits.pending_resets_max)
        .keep_alive_interval(Duration::from_millis(limits.keepalive_interval_ms))
        .keep_alive_timeout(Duration::from_millis(limits.keepalive_timeout_ms));
    let turn = ReadTurn::default();
    let stream = PacedStream::new(stream, turn.clone(), state.authenticated.clone());
    let service = service_fn(move |request: http::Request<Incoming>| {
        start_request(&server, &state, request.map(Body::new)).map(Ok::<_, Infallible>)
    });
    let mut connection = Box::pin(builder.serve_connection(TokioIo::new(stream), service).into_owned());
    let mut close_requested = Box::pin(close_gracefully.cancelled_owned().fuse());
    poll_fn(move |cx| {
        if close_requested.poll_unpin(cx).is_ready() {
            connection.as_mut().graceful_shutdown();
        }
        turn.restart();
        connection.poll_unpin(cx)
    })
    .boxed()
}
