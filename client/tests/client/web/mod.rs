//! Tests the web layer against in-memory fake nodes.

mod clocks;
mod cookies;
mod ends;
mod gone_browsers;
mod log_in;
mod rotation;
mod saves;
mod shared_caches;
mod two_cookies;

use axum::Router;
use sojourn_client::web::{SessionConfig, SessionLayer};
use sojourn_client::{Client, ClientConfig};
use sojourn_proto::session::v1::pipeline_call::Call;

use crate::browser::{Gate, app};
use crate::support::Cluster;

/// A test web application with its client and a cluster of one fake node.
struct Site {
    cluster: Cluster,
    client: Client,
    app: Router,
    sessions: SessionLayer,
    gate: Gate,
}

async fn site() -> Site {
    site_with(|_| {}).await
}

async fn site_with(change: impl FnOnce(&mut SessionConfig)) -> Site {
    site_of(|_| {}, change).await
}

async fn site_of(
    change_client: impl FnOnce(&mut ClientConfig),
    change: impl FnOnce(&mut SessionConfig),
) -> Site {
    let cluster = Cluster::start(&[("eu", "eu-1")]);
    let mut config = cluster.config("eu-1");
    // The tests count requests, so a slow machine must not cause a retry.
    config.attempt_timeout_ms = config.request_timeout_ms;
    change_client(&mut config);
    let client = cluster.connect(config).await.unwrap();
    let mut config = SessionConfig::new("shop");
    config.token_wait_ms = 5_000;
    change(&mut config);
    let sessions = SessionLayer::new(client.clone(), config).unwrap();
    let (app, gate) = app(sessions.clone());
    Site { cluster, client, app, sessions, gate }
}

impl Site {
    /// Returns the operation names of the requests that the node has received, and clears its record of them.
    fn calls(&self) -> Vec<&'static str> {
        let mut calls = self.cluster.seen("eu-1").calls.lock().unwrap();
        calls.drain(..).map(|call| name(&call)).collect()
    }
}

fn name(call: &Call) -> &'static str {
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
