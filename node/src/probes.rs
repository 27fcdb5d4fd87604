//! Health for load balancers and supervisors, figures for Prometheus, and the console, over plain HTTP and
//! without certificates.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::body::Body;
use axum::http::header::{CONTENT_TYPE, HOST};
use axum::http::{HeaderMap, Request, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};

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
/// once it is up, the keys of access tokens, and what `more` has.
///
/// # Errors
/// The address is taken, or not this machine's.
pub(crate) async fn serve(
    address: &str,
    readiness: Arc<Readiness>,
    metrics: Arc<OnceLock<Metrics>>,
    metrics_login: Option<token_endpoints::Shared>,
    more: Router,
    tokens: Tokens,
    clock: Arc<dyn Clock>,
) -> std::io::Result<()> {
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
    let routes = Router::new()
        .route("/livez", get(|| async { "alive\n" }))
        .route("/readyz", get(ready))
        .route("/metrics", get(move |headers| tell(metrics, metrics_login, headers)))
        .route("/.well-known/jwks.json", get(keys))
        .merge(more);
    // The console looks where a password comes from.
    let routes = routes.into_make_service_with_connect_info::<SocketAddr>();
    axum::serve(TcpListener::bind(address).await?, routes).await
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
    headers: HeaderMap,
) -> Response {
    if let Some(refusal) = login.and_then(|login| token_endpoints::refusal_of_metrics(&login, &headers)) {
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
