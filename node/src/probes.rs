//! Health for load balancers and supervisors, figures for Prometheus, and the console, over plain HTTP and
//! without certificates.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::body::Body;
use axum::extract::ConnectInfo;
use axum::http::header::{CONTENT_TYPE, HOST};
use axum::http::{HeaderMap, Request, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

use crate::api::Metrics;
use crate::env::Clock;
use crate::telemetry::Readiness;
use crate::token_endpoints;
use crate::tokens::Tokens;

/// How long a node may take to say whether it takes calls.
const ANSWER_MAX: std::time::Duration = std::time::Duration::from_secs(2);

/// What Prometheus asks for.
const METRICS_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

const KEYS_TYPE: &str = "application/jwk-set+json";

/// Answers `/livez` as long as the process runs, `/readyz` by whether the node takes calls, `/metrics`
/// once it is up, and the keys of access tokens.
pub(crate) fn routes(
    readiness: Arc<Readiness>,
    metrics: Arc<OnceLock<Metrics>>,
    metrics_login: Option<token_endpoints::Shared>,
    tokens: Tokens,
    clock: Arc<dyn Clock>,
) -> Router {
    let tokens = Arc::new(tokens);
    let keys = move || {
        let keys = tokens.key_set(clock.wall_ms());
        async move { ([(CONTENT_TYPE, KEYS_TYPE)], keys) }
    };
    let ready = move || {
        let is_ready = readiness.is_ready();
        async move {
            if is_ready {
                (StatusCode::OK, "ready\n")
            } else {
                (StatusCode::SERVICE_UNAVAILABLE, "not ready\n")
            }
        }
    };
    Router::new()
        .route("/livez", get(|| async { "alive\n" }))
        .route("/readyz", get(ready))
        .route("/metrics", get(move |from, headers| tell(metrics, metrics_login, from, headers)))
        .route("/.well-known/jwks.json", get(keys))
}

/// Asks the node that answers at `address` whether it takes calls.
///
/// # Errors
/// It does not, or nobody answers.
pub(crate) async fn ask(address: &str) -> Result<(), String> {
    if address.is_empty() {
        return Err("api.health_listen is not set, so the node tells nobody how it is".to_owned());
    }
    let answer = tokio::time::timeout(ANSWER_MAX, status(address)).await;
    match answer.map_err(|_| format!("{address} does not answer"))? {
        Ok(StatusCode::OK) => Ok(()),
        Ok(_) => Err(format!("the node at {address} takes no calls")),
        Err(error) => Err(format!("{address} does not answer: {error}")),
    }
}

async fn status(address: &str) -> Result<StatusCode, Box<dyn std::error::Error + Send + Sync>> {
    // To connect to every address of this machine is to connect to the machine itself.
    let stream = TokioIo::new(TcpStream::connect(address).await?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake::<_, Body>(stream).await?;
    let request = Request::get("/readyz").header(HOST, address).body(Body::empty())?;
    tokio::select! {
        answer = sender.send_request(request) => Ok(answer?.status()),
        ended = connection => Err(ended.err().map_or_else(|| "the connection was closed".into(), Into::into)),
    }
}

async fn tell(
    metrics: Arc<OnceLock<Metrics>>,
    login: Option<token_endpoints::Shared>,
    ConnectInfo(from): ConnectInfo<SocketAddr>,
    headers: HeaderMap,
) -> Response {
    if let Some(login) = login
        && let Some(refusal) = token_endpoints::refusal_of_metrics(&login, from, &headers).await
    {
        return refusal;
    }
    let Some(metrics) = metrics.get() else {
        return (StatusCode::SERVICE_UNAVAILABLE, "the node is starting\n").into_response();
    };
    match metrics.text().await {
        Ok(text) => ([(CONTENT_TYPE, METRICS_TYPE)], text).into_response(),
        Err(error) => {
            tracing::error!(%error, "metrics cannot be told");
            StatusCode::INTERNAL_SERVER_ERROR.into_response()
        }
    }
}
