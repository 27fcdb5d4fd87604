//! Tests the web layer against in-memory fake nodes.

mod clocks;
mod cookies;
mod disconnects;
mod duplicate_cookies;
mod login;
mod logout;
mod rotation;
mod saves;
mod shared_caches;

use axum::Router;
use sojourn_client::web::{SessionConfig, SessionLayer};
use sojourn_client::{Client, ClientConfig};
use sojourn_proto::session::v1::pipeline_call::Call;

use crate::browser::{HandlerGate, build_app};
use crate::support::Cluster;

/// A test web application with its client and a cluster of one fake node.
struct TestSite {
    cluster: Cluster,
    client: Client,
    app: Router,
    session_layer: SessionLayer,
    gate: HandlerGate,
}

async fn start_site() -> TestSite {
    start_site_with(|_| {}).await
}

async fn start_site_with(configure_layer: impl FnOnce(&mut SessionConfig)) -> TestSite {
    start_site_with_configs(|_| {}, configure_layer).await
}

async fn start_site_with_configs(
    configure_client: impl FnOnce(&mut ClientConfig),
    configure_layer: impl FnOnce(&mut SessionConfig),
) -> TestSite {
    let cluster = Cluster::start(&[("eu", "eu-1")]);
    let mut config = cluster.config("eu-1");
    // The tests count requests, so a slow machine must not cause a retry.
    config.attempt_timeout_ms = config.request_timeout_ms;
    configure_client(&mut config);
    let client = cluster.connect(config).await.unwrap();
    let mut config = SessionConfig::new("shop");
    config.token_wait_ms = 5_000;
    configure_layer(&mut config);
    let session_layer = SessionLayer::new(client.clone(), config).unwrap();
    let (app, gate) = build_app(session_layer.clone());
    TestSite { cluster, client, app, session_layer, gate }
}

impl TestSite {
    /// Returns the operation names of the requests that the node has received, and clears its record of them.
    fn drain_requests(&self) -> Vec<&'static str> {
        let mut calls = self.cluster.node_state("eu-1").requests.lock().unwrap();
        calls.drain(..).map(|call| operation_name(&call)).collect()
    }
}

fn operation_name(call: &Call) -> &'static str {
    match call {
        Call::Create(_) => "create",
        Call::Get(_) => "get",
        Call::Update(_) => "update",
        Call::Touch(_) => "touch",
        Call::Rotate(_) => "rotate",
        Call::Revoke(_) => "revoke",
        Call::BatchGet(_) => "batch_get",
        Call::Receipt(_) => "receipt",
    }
}
