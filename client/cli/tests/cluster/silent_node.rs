//! Tests a node that stops responding without closing its connections, as in a network partition.

use std::future::IntoFuture;
use std::process::Command;
use std::time::Duration;

use futures::future::join_all;
use sojourn_client::{Changes, Client};

use crate::harness::{Cluster, PATIENCE};

/// A timeout far longer than the test, so that no request fails over because it timed out.
const NEVER_MS: u32 = 10 * 60 * 1_000;

/// How long the client library takes to detect a dead connection: five seconds until it pings, plus five for
/// the response.
const PING_TIMEOUT: Duration = Duration::from_secs(10);

fn signal(cluster: &Cluster, node: &str, signal: &str) {
    let listed = cluster.sojourn(&["node", "list"]);
    let listed: serde_json::Value = serde_json::from_slice(&listed.stdout).unwrap();
    let nodes = listed.as_array().unwrap();
    let pid = nodes.iter().find(|entry| entry["name"] == node).unwrap()["pid"].as_u64().unwrap();
    let sent = Command::new("kill").args([signal, &pid.to_string()]).status().unwrap();
    assert!(sent.success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_node_holds_up_no_call_that_another_one_can_answer() {
    let cluster = Cluster::up("eu", 3);
    let mut config = cluster.config("eu");
    (config.attempt_timeout_ms, config.request_timeout_ms) = (NEVER_MS, NEVER_MS);
    let client = Client::connect(config).await.unwrap();
    let mut ids = Vec::new();
    for _ in 0..30 {
        ids.push(client.create("shop").await.unwrap().id);
    }
    signal(&cluster, "eu-2", "-STOP");
    // The reads must finish before `PING_TIMEOUT`, after which the client would drop the connection and fail
    // over anyway.
    let reads = join_all(ids.iter().map(|id| client.get("shop", id).into_future()));
    let read = tokio::time::timeout(PING_TIMEOUT - Duration::from_secs(2), reads).await;
    if read.is_err() {
        signal(&cluster, "eu-2", "-CONT");
    }
    assert!(read.expect("reads wait for the silent node").iter().all(Result::is_ok));
    let calls = async {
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
    let answered = tokio::time::timeout(PATIENCE - Duration::from_secs(10), calls).await;
    signal(&cluster, "eu-2", "-CONT");
    assert!(answered.is_ok(), "a call waits for the silent node");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_waits_for_others_is_not_taken_for_silent() {
    let cluster = Cluster::up("eu,us", 1);
    let (eu, us) = (cluster.client("eu").await, cluster.client("us").await);
    let own = eu.create("shop").await.unwrap().replica_id;
    cluster.isolate("eu");
    let elsewhere = us.create("shop").await.unwrap().id;
    // The `eu` node waits for its lookup in `us` before it responds. The client can reach `us` directly.
    eu.get("shop", &elsewhere).await.unwrap();
    assert_eq!(eu.create("shop").await.unwrap().replica_id, own, "its own region answers");
}
