//! Serves one connection, and limits its memory and how long it stays open without an API key.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, poll_fn};
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use parking_lot::Mutex;
use sojourn_base::env::{Connection, Spawn};
use sojourn_base::status::{Failure, Reason};
use sojourn_base::transport::{
    BufferMemoryGuard, ConnectionMemoryAccount, ConnectionSlot, OpenRequest, WriteTimeoutStream,
};
use sojourn_service::access::{Caller, ClientConcurrencyPermit};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;

use crate::pacing::{PacedStream, ReadTurn};
use crate::request::start_request;
use crate::server::HttpServer;

/// How long a client may take to send a request's headers, and again to send a body that is read whole. It is
/// also how long a connection stays open if it has not presented a valid API key.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the requests in flight have to finish when their connection is closed.
const CLOSE_GRACE_PERIOD: Duration = Duration::from_secs(10);
/// The maximum size of a request's headers, in bytes. A gateway forwards all of a browser's cookies.
const REQUEST_HEADER_BYTES_MAX: u32 = 64 << 10;
/// The buffer memory that each connection may always use, in bytes. Any excess counts against the budget that
/// all clients share.
const BASE_BUFFER_BYTES_PER_CONNECTION: usize = 128 << 10;
/// The tables of an HTTP/2 connection never shrink. They keep about its peak memory usage divided by this value.
const RETAINED_MEMORY_DIVISOR: usize = 12;

/// What a request's handler knows about its connection.
pub(crate) struct ConnectionState {
    /// The client's address, as `host:port`.
    pub(crate) peer_address: String,
    anonymous_memory: ConnectionMemoryAccount,
    /// The part of `anonymous_memory` that remains in use after a burst of requests has been served.
    retained_anonymous_memory: Mutex<BufferMemoryGuard>,
    authenticated_memory: ConnectionMemoryAccount,
    /// Canceled by the first request with a valid API key.
    authenticated: CancellationToken,
    authenticated_slot: OnceLock<ConnectionSlot>,
    /// The connection counts against the limit of each client that has used it. Behind a proxy, there can be
    /// several.
    permits_by_client: Mutex<BTreeMap<String, ClientConcurrencyPermit>>,
}

/// Bytes that count toward their connection's memory usage until they are dropped.
struct TrackedBytes {
    bytes: Vec<u8>,
    memory: BufferMemoryGuard,
}

impl AsRef<[u8]> for TrackedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl ConnectionState {
    /// Records that `caller` has sent a request with a valid API key. Fails if this connection would exceed the
    /// client's connection limit.
    pub(crate) fn admit(&self, caller: &Caller) -> Result<(), Failure> {
        let client = caller.name().unwrap_or_default();
        let mut permits = self.permits_by_client.lock();
        if !permits.contains_key(client)
            && let Some(permit) = caller.acquire_http_connection_slot()?
        {
            permits.insert(client.to_owned(), permit);
        }
        match self.authenticated_slot.get() {
            Some(slot) => slot.mark_active(),
            None => self.authenticated.cancel(),
        }
        Ok(())
    }

    pub(crate) fn is_authenticated(&self) -> bool {
        self.authenticated.is_cancelled()
    }

    /// Returns the account that new buffers count against.
    pub(crate) fn memory(&self) -> &ConnectionMemoryAccount {
        if self.is_authenticated() { &self.authenticated_memory } else { &self.anonymous_memory }
    }

    /// Counts a new request toward the connection's memory usage.
    pub(crate) fn open_request(&self, head_bytes: usize) -> OpenRequest {
        let request = OpenRequest::new(self.memory(), head_bytes);
        if !self.is_authenticated() {
            let retained_bytes = self.anonymous_memory.used_bytes() / RETAINED_MEMORY_DIVISOR;
            self.retained_anonymous_memory.lock().grow_to(retained_bytes);
        }
        request
    }

    /// Reads a whole request body of at most `bytes_max` bytes.
    pub(crate) async fn read_body(&self, body: &mut Body, bytes_max: usize) -> Result<Bytes, Failure> {
        let check_size = |bytes: u64| {
            if bytes <= bytes_max as u64 {
                return Ok(());
            }
            let failure =
                Failure::new(Reason::LimitExceeded, format!("the request body exceeds {bytes_max} bytes"));
            Err(failure
                .with_metadata("field", "body")
                .with_metadata("limit", bytes_max)
                .with_metadata("actual", bytes))
        };
        check_size(body.size_hint().lower())?;
        let mut read = TrackedBytes { bytes: Vec::new(), memory: self.memory().track_memory(0) };
        let declared_bytes = body.size_hint().exact();
        let read_frames = async {
            while let Some(frame) = body.frame().await {
                // HTTP/2 reports a closed connection even after a complete body, which may be a logout.
                if frame.is_err() && declared_bytes == Some(read.bytes.len() as u64) {
                    break;
                }
                let frame = frame.map_err(|_| Failure::invalid_field("body", "sent completely"))?;
                let Some(data) = frame.data_ref() else { continue };
                check_size((read.bytes.len() + data.len()) as u64)?;
                read.bytes.extend_from_slice(data);
                // hyper's own buffer grows with the body, up to this size.
                read.memory
                    .resize(read.bytes.capacity() + read.bytes.len().min(REQUEST_HEADER_BYTES_MAX as usize));
            }
            Ok::<(), Failure>(())
        };
        let timed_out = |_| Failure::new(Reason::TimedOut, "the request body did not arrive in time");
        tokio::time::timeout(READ_TIMEOUT, read_frames).await.map_err(timed_out)??;
        Ok(Bytes::from_owner(read))
    }
}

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

pub(crate) async fn serve_connection(
    server: Arc<HttpServer>,
    stream: Box<dyn Connection>,
    peer_address: String,
    anonymous_slot: ConnectionSlot,
    stopping: CancellationToken,
) {
    let stream = Box::new(WriteTimeoutStream::new(stream, server.limits.write_timeout()));
    let anonymous_memory = server.anonymous_buffer_budget.register_connection();
    let state = Arc::new(ConnectionState {
        peer_address,
        retained_anonymous_memory: Mutex::new(anonymous_memory.track_memory(0)),
        anonymous_memory,
        authenticated_memory: server
            .client_buffer_budget
            .register_connection(BASE_BUFFER_BYTES_PER_CONNECTION),
        authenticated: CancellationToken::new(),
        authenticated_slot: OnceLock::new(),
        permits_by_client: Mutex::default(),
    });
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
