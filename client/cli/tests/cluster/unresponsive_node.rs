//! Tests a node that stops responding without closing its connections, as in a network partition.

use std::future::IntoFuture;

use std::time::Duration;

use futures::future::{LocalBoxFuture, join_all};
use rustix::process::Signal;
use sojourn_client::{Auth, Changes, Client, ClientBuilder, Consistency, Error};

use crate::harness::{Cluster, WAIT_TIMEOUT};
use crate::signal::send_signal;

/// A timeout far longer than the test, so that no request fails over because it timed out.
const VERY_LONG_TIMEOUT_MS: u32 = 10 * 60 * 1_000;

/// How long the client library takes to detect a dead connection: five seconds until it pings, plus five for
/// the response.
const PING_TIMEOUT: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unresponsive_node_does_not_block_requests_that_others_can_serve() {
    let cluster = Cluster::start("eu", 3);
    let mut config = cluster.client_config("eu");
    (config.attempt_timeout_ms, config.request_timeout_ms) = (VERY_LONG_TIMEOUT_MS, VERY_LONG_TIMEOUT_MS);
    let client = Client::connect(config).await.unwrap();
    let mut ids = Vec::new();
    for _ in 0..30 {
        ids.push(client.create("shop").await.unwrap().id);
    }
    let pid = cluster.node_pid("eu-2");
    send_signal(pid, Signal::STOP);
    // The reads must finish before `PING_TIMEOUT`, after which the client would drop the connection and fail
    // over anyway.
    let reads = join_all(ids.iter().map(|id| client.get("shop", id).into_future()));
    let read = tokio::time::timeout(PING_TIMEOUT - Duration::from_secs(2), reads).await;
    if read.is_err() {
        send_signal(pid, Signal::CONT);
    }
    assert!(read.expect("reads wait for the silent node").iter().all(Result::is_ok));
    let requests = async {
        for id in &ids {
            client.touch("shop", id).await.unwrap();
            client.create("shop").await.unwrap();
        }
        // By now the client knows that the node is unresponsive, and sends it no writes that are unsafe to
        // retry.
        for id in &ids {
            client.update("shop", id, Changes::new().add("visits", 1)).await.unwrap();
        }
    };
    let completed = tokio::time::timeout(WAIT_TIMEOUT - Duration::from_secs(10), requests).await;
    send_signal(pid, Signal::CONT);
    assert!(completed.is_ok(), "requests must not block on the unresponsive node");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_waiting_for_lookup_is_not_marked_unresponsive() {
    let cluster = Cluster::start("eu,us", 1);
    let eu = Client::connect(cluster.default_client_config("eu")).await.unwrap();
    let us = cluster.client("us").await;
    let local_replica_id = eu.create("shop").await.unwrap().replica_id;
    cluster.isolate("eu");
    let remote_session = us.create("shop").await.unwrap().id;
    // The `eu` node waits for its lookup in `us` before it responds. The client can reach `us` directly.
    eu.get("shop", &remote_session).await.unwrap();
    assert_eq!(
        eu.create("shop").await.unwrap().replica_id,
        local_replica_id,
        "the client's own region must serve the request"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn global_logouts_and_erasures_avoid_an_unresponsive_node() {
    let cluster = Cluster::start("eu", 3);
    let client = cluster.client("eu").await;
    // Requests rotate through the nodes, so one in three would wait for the frozen node until it times out.
    let erase = || {
        join_all(
            ["ada", "bob", "cy"]
                .map(|user| client.erase_principal("shop", user).timeout_ms(5_000).into_future()),
        )
    };
    let log_out = || {
        join_all(
            ["ada", "bob", "cy"]
                .map(|user| client.end_all_sessions("shop", user).timeout_ms(5_000).into_future()),
        )
    };
    // The first erasure switches the data format, which needs all nodes.
    erase().await;
    let pid = cluster.node_pid("eu-2");
    send_signal(pid, Signal::STOP);
    let logouts = log_out().await;
    let erasures = erase().await;
    send_signal(pid, Signal::CONT);
    assert!(logouts.iter().all(Result::is_ok), "{logouts:?}");
    assert!(erasures.iter().all(Result::is_ok), "{erasures:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frozen_preferred_node_uses_up_no_deadline() {
    const PORT: u16 = 24_640;
    // Below `PING_TIMEOUT`, after which any request would fail over.
    const TIMEOUT_MS: u32 = 8_000;
    let options = ["--wan", "0ms", "--api-port", &PORT.to_string()];
    let cluster = Cluster::start_with_options(tempfile::tempdir().unwrap(), "eu,us", 1, &options);
    let key = std::fs::read_to_string(cluster.data_dir.path().join("api-key")).unwrap();
    let urls = format!("http://127.0.0.1:{PORT},http://127.0.0.1:{}", PORT + 1);
    let builder = || ClientBuilder::with_api_key(&urls, &key);
    let by_url = builder().configure(|it| it.request_timeout_ms(TIMEOUT_MS)).connect().await.unwrap();
    let config = cluster.default_client_config("eu").request_timeout_ms(TIMEOUT_MS);
    let client = Client::connect(config).await.unwrap();
    let login = || Changes::new().auth(Auth::new("ada"));
    let create = || client.create("shop").changes(login()).consistency(Consistency::All);
    let minted = create().await.unwrap().id;
    let refreshed = create().await.unwrap().id;
    let rotated = create().await.unwrap();
    let impatient = builder().configure(|mut config| {
        config.connect_timeout_ms = VERY_LONG_TIMEOUT_MS;
        config.request_timeout_ms(TIMEOUT_MS / 2)
    });

    let pid = cluster.node_pid("eu-1");
    send_signal(pid, Signal::STOP);
    let failures = join_all([
        failure("mint", client.access_token("shop", &minted, "orders")),
        failure("refresh", client.refresh("shop", &refreshed, "orders")),
        failure("keys", client.token_keys()),
        failure("members", client.members()),
        failure("global logout", client.end_all_sessions("shop", "bob")),
        failure("login", client.rotate("shop", &rotated.id).changes(login()).after(&rotated.token)),
        failure("mint by URL", by_url.access_token("shop", &minted, "orders")),
        failure("global logout by URL", by_url.end_all_sessions("shop", "cy")),
        failure("connect", impatient.connect()),
    ])
    .await;
    send_signal(pid, Signal::CONT);
    assert!(failures.iter().all(Option::is_none), "{failures:?}");
}

fn failure<'a, T>(
    name: &'static str,
    request: impl IntoFuture<Output = Result<T, Error>> + 'a,
) -> LocalBoxFuture<'a, Option<String>> {
    Box::pin(async move { request.await.err().map(|error| format!("{name}: {error}")) })
}
