//! Tests `/readyz?wait_for_peers`, which paces a rolling restart.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::extra_node::ExtraNode;
use crate::harness::{Cluster, eventually};

const READY: &str = "200 ready\n";

/// Returns the status code and the body of `/readyz?{query}`, or `None` if the node is not listening.
async fn readyz(address: &str, query: &str) -> Option<String> {
    let mut stream = TcpStream::connect(address).await.ok()?;
    let request = format!("GET /readyz?{query} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await.ok()?;
    Some(format!("{} {}", response.split(' ').nth(1)?, response.split_once("\r\n\r\n")?.1))
}

async fn await_response(address: &str, query: &str, is_expected: impl Fn(&str) -> bool) {
    eventually(&format!("the expected response to {address}/readyz?{query}"), || async {
        readyz(address, query).await.is_some_and(|response| is_expected(&response))
    })
    .await;
}

/// Stands in for a DNS name. Connections to `advertised` reach `actual` only while the returned flag is set.
async fn forward_while_resolvable(advertised: &str, actual: &'static str) -> Arc<AtomicBool> {
    let listener = TcpListener::bind(advertised).await.unwrap();
    let is_resolvable = Arc::new(AtomicBool::new(false));
    let flag = is_resolvable.clone();
    tokio::spawn(async move {
        while let Ok((mut inbound, _)) = listener.accept().await {
            if flag.load(Ordering::Relaxed)
                && let Ok(mut outbound) = TcpStream::connect(actual).await
            {
                tokio::spawn(async move { tokio::io::copy_bidirectional(&mut inbound, &mut outbound).await });
            }
        }
    });
    is_resolvable
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_at_a_new_address_waits_until_peers_in_all_regions_dial_it_and_then_stays_ready() {
    const NEW_ADDRESS: &str = "127.0.0.1:24400";
    const HEALTH: &str = "127.0.0.1:24401";
    let cluster = Cluster::start("eu,us", 2);
    cluster.cli_ok(&["node", "stop", "eu-2"]);
    let is_resolvable = forward_while_resolvable(&cluster.addresses("eu")[1], NEW_ADDRESS).await;
    let settings = [("node", "listen", NEW_ADDRESS), ("api", "health_listen", HEALTH)];
    let _node = ExtraNode::take_over(&cluster, "eu-2", &settings);

    await_response(HEALTH, "max_lag=1m&wait_for_peers", |response| {
        assert!(response.starts_with("503 "), "{response}");
        ["eu-1", "us-1", "us-2"]
            .iter()
            .all(|peer| response.contains(&format!("for {peer} to dial this node")))
    })
    .await;

    assert!(readyz(HEALTH, "").await.unwrap().starts_with("503 "), "an undialable node must not be admitted");

    is_resolvable.store(true, Ordering::Relaxed);
    await_response(HEALTH, "max_lag=1m&wait_for_peers", |response| response == READY).await;

    // Before the wait has ended, a node waits several seconds for a peer whose link has just closed.
    cluster.cli_ok(&["node", "kill", "us-1"]);
    let client = cluster.client("eu").await;
    eventually("the node notices the failure", || async {
        let status = client.status(&cluster.addresses("eu")[1], false).await;
        status.is_ok_and(|status| status.peers.iter().any(|peer| peer.name == "us-1" && !peer.connected))
    })
    .await;
    await_response(HEALTH, "wait_for_peers", |response| {
        assert!(!response.contains("us-1"), "{response}");
        response == READY
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_does_not_wait_for_a_dead_peer_or_a_partitioned_region() {
    const HEALTH: &str = "127.0.0.1:24402";
    let cluster = Cluster::start("eu,us", 2);
    cluster.isolate("us");
    cluster.cli_ok(&["node", "kill", "eu-1"]);
    cluster.cli_ok(&["node", "stop", "eu-2"]);
    let _node = ExtraNode::take_over(&cluster, "eu-2", &[("api", "health_listen", HEALTH)]);
    await_response(HEALTH, "wait_for_peers", |response| response == READY).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_start_concurrently_all_become_ready() {
    let nodes = [("eu-1", "127.0.0.1:24403"), ("eu-2", "127.0.0.1:24404"), ("eu-3", "127.0.0.1:24405")];
    let mut cluster = Cluster::start("eu", 3);
    cluster.stop();
    let _running =
        nodes.map(|(name, health)| ExtraNode::take_over(&cluster, name, &[("api", "health_listen", health)]));
    for (_, health) in nodes {
        await_response(health, "wait_for_peers", |response| response == READY).await;
    }
}
