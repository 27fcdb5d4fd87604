//! The HTTP endpoints for health probes, Prometheus metrics and the public keys of access tokens. They
//! require no client certificate.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::extract::ConnectInfo;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use sojourn_base::telemetry::Readiness;
use sojourn_files::quantity::parse_duration;
use sojourn_grpc::Metrics;
use sojourn_replication::PeerWaitReason;

use crate::token_endpoints;

/// The content type of the OpenMetrics text format, which Prometheus scrapes.
const METRICS_CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

const JWKS_CONTENT_TYPE: &str = "application/jwk-set+json";

/// Builds the routes for `/livez`, `/readyz`, `/metrics` and `/.well-known/jwks.json`.
///
/// `/metrics` is available once the node has started. If `metrics_login` is set, it requires HTTP Basic
/// authentication as one of the clients in `api.token_clients`.
pub(crate) fn probe_routes(
    readiness: Arc<Readiness>,
    metrics: Arc<OnceLock<Metrics>>,
    metrics_login: Option<token_endpoints::SharedTokenEndpoints>,
    jwks: Arc<dyn Fn() -> String + Send + Sync>,
) -> Router {
    let keys = move || {
        let keys = jwks();
        async move { ([(CONTENT_TYPE, JWKS_CONTENT_TYPE)], keys) }
    };
    let started_node = metrics.clone();
    let ready = move |uri: Uri| {
        let response = readyz_response(
            uri.query(),
            readiness.is_ready(),
            || started_node.get().map(Metrics::catch_up_lag),
            || started_node.get().map(Metrics::awaited_peers),
        );
        async move { response }
    };
    Router::new()
        .route("/livez", get(|| async { "alive\n" }))
        .route("/readyz", get(ready))
        .route("/metrics", get(move |from, headers| serve_metrics(metrics, metrics_login, from, headers)))
        .route("/.well-known/jwks.json", get(keys))
}

/// Builds the response to `/readyz`. The query can add two conditions:
///
/// - `max_lag=DURATION`: the replication lag must not exceed that duration.
/// - `wait_for_peers`: the node must have finished waiting for its peers after its start.
fn readyz_response(
    query: Option<&str>,
    is_ready: bool,
    lag: impl FnOnce() -> Option<Duration>,
    awaited_peers: impl FnOnce() -> Option<Vec<(String, PeerWaitReason)>>,
) -> (StatusCode, String) {
    // Other parameters are ignored: health checkers add their own, for example to bypass caches.
    let parameters = || query.into_iter().flat_map(|query| query.split('&'));
    let max_lag = parameters().find_map(|pair| pair.strip_prefix("max_lag="));
    let Ok(max_lag) = max_lag.map(parse_duration).transpose() else {
        return (StatusCode::BAD_REQUEST, "max_lag must be a duration, such as 5s or 500ms\n".to_owned());
    };
    // Ignoring `wait_for_peers=true` would let a rollout continue too early. URL libraries may add a bare `=`.
    if parameters().filter_map(|pair| pair.strip_prefix("wait_for_peers=")).any(|value| !value.is_empty()) {
        return (StatusCode::BAD_REQUEST, "wait_for_peers takes no value\n".to_owned());
    }
    if parameters().any(|pair| matches!(pair, "wait_for_peers" | "wait_for_peers="))
        && let Some(awaited) = describe_wait(is_ready, awaited_peers())
    {
        return (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: waiting {awaited}\n"));
    }
    if !is_ready {
        return (StatusCode::SERVICE_UNAVAILABLE, "not ready\n".to_owned());
    }
    match max_lag.and_then(|max_lag| lag().filter(|lag| *lag > max_lag)) {
        Some(lag) => {
            (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: the lag is {} ms\n", lag.as_millis()))
        }
        None => (StatusCode::OK, "ready\n".to_owned()),
    }
}

/// Describes what `/readyz?wait_for_peers` is waiting for, if anything. `awaited_peers` is `None` until the
/// node has started.
fn describe_wait(is_ready: bool, awaited_peers: Option<Vec<(String, PeerWaitReason)>>) -> Option<String> {
    let Some(awaited_peers) = awaited_peers else {
        return Some("for this node to start and join its cluster".to_owned());
    };
    if awaited_peers.is_empty() {
        return (!is_ready).then(|| "for this node to serve traffic; see `sojourn status`".to_owned());
    }
    let describe = |(name, reason)| match reason {
        PeerWaitReason::NotConnected => format!("for a link to {name}"),
        PeerWaitReason::HasNotDialed => format!("for {name} to dial this node"),
        PeerWaitReason::NotCaughtUp => format!("to catch up with {name}"),
    };
    Some(awaited_peers.into_iter().map(describe).collect::<Vec<_>>().join(", "))
}

async fn serve_metrics(
    metrics: Arc<OnceLock<Metrics>>,
    login: Option<token_endpoints::SharedTokenEndpoints>,
    ConnectInfo(from): ConnectInfo<SocketAddr>,
    headers: HeaderMap,
) -> Response {
    if let Some(login) = login
        && let Some(rejection) =
            token_endpoints::reject_unauthorized_metrics_request(&login, from, &headers).await
    {
        return rejection;
    }
    let Some(metrics) = metrics.get() else {
        return (StatusCode::SERVICE_UNAVAILABLE, "the node is starting\n").into_response();
    };
    match metrics.render_text().await {
        Ok(text) => ([(CONTENT_TYPE, METRICS_CONTENT_TYPE)], text).into_response(),
        Err(error) => {
            tracing::error!(%error, "cannot encode metrics");
            StatusCode::INTERNAL_SERVER_ERROR.into_response()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readyz_checks_lag_only_with_max_lag_parameter() {
        let status = |query, is_ready| {
            readyz_response(query, is_ready, || Some(Duration::from_secs(7)), || None).0.as_u16()
        };
        assert_eq!(status(None, true), 200);
        assert_eq!(status(Some("nocache=1"), true), 200);
        assert_eq!(status(Some("nocache=1&max_lag=5s"), true), 503);
        assert_eq!(status(Some("max_lag=10s"), true), 200);
        assert_eq!(status(Some("max_lag=10s"), false), 503);
        assert_eq!(status(Some("max_lag=soon"), true), 400);
    }

    #[test]
    fn readyz_waits_for_peers_only_with_wait_for_peers_parameter() {
        let respond = |query, is_ready, awaited: &[(&str, PeerWaitReason)]| {
            let awaited = awaited.iter().map(|(name, reason)| ((*name).to_owned(), *reason)).collect();
            let (status, body) =
                readyz_response(Some(query), is_ready, || Some(Duration::from_secs(7)), || Some(awaited));
            (status.as_u16(), body)
        };
        let peers = [("eu-2", PeerWaitReason::HasNotDialed), ("us-1", PeerWaitReason::NotCaughtUp)];
        let waiting = "not ready: waiting for eu-2 to dial this node, to catch up with us-1\n";
        assert_eq!(respond("wait_for_peers", true, &peers), (503, waiting.to_owned()));
        assert_eq!(respond("max_lag=10s&wait_for_peers=", true, &peers).0, 503);
        assert_eq!(respond("nocache=1", true, &peers).0, 200);
        assert_eq!(respond("wait_for_peers", true, &[]).0, 200);
        assert_eq!(respond("wait_for_peers", false, &[]).0, 503);
        assert_eq!(respond("wait_for_peers&max_lag=5s", true, &[]).0, 503);
        assert_eq!(respond("wait_for_peers=true", true, &[]).0, 400);
    }
}
