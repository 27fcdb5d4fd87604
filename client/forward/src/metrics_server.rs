//! Serves `/metrics` and `/healthz`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use http::header::CONTENT_TYPE;
use http::{Response, StatusCode};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};

use crate::metrics::Metrics;
use crate::runtime;

const CONNECTIONS_MAX: usize = 64;
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
const REQUEST_BYTES_MAX: usize = 16 << 10;
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

pub(crate) async fn serve(listener: TcpListener, metrics: Arc<Metrics>) {
    let mut connections = VecDeque::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        connections.push_back(runtime::spawn(serve_connection(stream, metrics.clone())));
        // Close the oldest, so that idle connections cannot lock out a health probe.
        if connections.len() > CONNECTIONS_MAX
            && let Some(oldest) = connections.pop_front()
        {
            oldest.abort();
        }
    }
}

async fn serve_connection(stream: TcpStream, metrics: Arc<Metrics>) {
    let service = service_fn(|request| std::future::ready(respond(request.uri().path(), &metrics)));
    let connection = http1::Builder::new()
        .keep_alive(false)
        .max_buf_size(REQUEST_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    // A failure concerns only that client.
    let _ = tokio::time::timeout(CONNECTION_TIMEOUT, connection).await;
}

fn respond(path: &str, metrics: &Metrics) -> http::Result<Response<String>> {
    let response = Response::builder();
    match path {
        "/metrics" => response
            .header(CONTENT_TYPE, "application/openmetrics-text; version=1.0.0; charset=utf-8")
            .body(metrics.encode()),
        // This ignores the destination, because a restart would not repair it.
        "/healthz" => response.body("ok\n".to_owned()),
        _ => response.status(StatusCode::NOT_FOUND).body("use /metrics or /healthz\n".to_owned()),
    }
}
