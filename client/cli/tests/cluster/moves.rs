//! Tests nodes that restart at a different address, as containers do, while clients are connected.

use std::sync::atomic::{AtomicBool, Ordering};

use sojourn_client::{Changes, Client, Consistency, SessionId};

use crate::extra_node::ExtraNode;
use crate::harness::{Cluster, await_peer_connections, eventually};
use crate::identities;

/// Starts a stopped node with its existing data at a new local address.
fn restart_at_address(cluster: &Cluster, name: &str, address: &str, seeds: &[String]) -> ExtraNode {
    let config = std::fs::read_to_string(identities::config_file(cluster, name)).unwrap();
    let mut config: toml::Table = toml::from_str(&config).unwrap();
    let node = config["node"].as_table_mut().unwrap();
    node.insert("listen".into(), address.into());
    node.insert("advertise".into(), address.into());
    node.insert("seeds".into(), seeds.to_vec().into());
    let moved = cluster.data_dir.path().join(format!("{name}-moved.toml"));
    std::fs::write(&moved, toml::to_string(&config).unwrap()).unwrap();
    ExtraNode::from_config_file(&moved)
}

/// Returns three unused addresses from this cluster's port range, after those of its three nodes.
fn spare_addresses(cluster: &Cluster) -> Vec<String> {
    let first: std::net::SocketAddr = cluster.addresses("eu")[0].parse().unwrap();
    (3..6).map(|offset| format!("{}:{}", first.ip(), first.port() + offset)).collect()
}

async fn create_sessions(client: &Client, count: usize) -> Vec<SessionId> {
    let mut ids = Vec::new();
    for _ in 0..count {
        ids.push(client.create("shop").consistency(Consistency::All).await.unwrap().id);
    }
    ids
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_follows_node_to_new_address_without_failed_requests() {
    static STOP: AtomicBool = AtomicBool::new(false);
    let cluster = Cluster::start("eu", 3);
    let client = cluster.client("eu").await;
    let ids = create_sessions(&client, 30).await;
    let visits = tokio::spawn({
        let client = client.clone();
        let ids = ids.clone();
        async move {
            let mut visits = 0;
            while !STOP.load(Ordering::Relaxed) {
                for id in &ids {
                    client.update("shop", id, Changes::new().add("visits", 1)).await.unwrap();
                }
                visits += 1;
            }
            visits
        }
    });
    tokio::task::block_in_place(|| cluster.cli_ok(&["node", "stop", "eu-1"]));
    let address = spare_addresses(&cluster).remove(0);
    let _node = restart_at_address(&cluster, "eu-1", &address, &cluster.addresses("eu")[1..]);

    // The moved node is the first replica of some sessions, so their requests should reach it.
    let writes = || async { client.status(&address, false).await.map_or(0, |status| status.writes_total) };
    eventually("requests reach the new address", || async { writes().await > 0 }).await;
    STOP.store(true, Ordering::Relaxed);
    let visits = visits.await.unwrap();
    for id in &ids {
        eventually("each visit is counted once", || async {
            client.get("shop", id).await.unwrap().session.counter("visits") == visits
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_and_client_reconnect_after_all_nodes_change_address() {
    let cluster = Cluster::start("eu", 3);
    let addresses = spare_addresses(&cluster);
    let mut config = cluster.client_config("eu");
    config.endpoints.push(addresses[1].clone());
    let client = Client::connect(config).await.unwrap();
    let ids = create_sessions(&client, 10).await;
    let names = ["eu-1", "eu-2", "eu-3"];
    names.iter().for_each(|name| cluster.cli_ok(&["node", "stop", name]));
    let nodes = names.iter().zip(&addresses);
    let _nodes: Vec<_> =
        nodes.map(|(name, address)| restart_at_address(&cluster, name, address, &addresses[..2])).collect();

    eventually("the cluster agrees on the new addresses", || async {
        let Ok(known) = client.layout().await else { return false };
        known.nodes.iter().all(|node| addresses.contains(&node.address))
    })
    .await;
    for id in &ids {
        eventually("the client finds the nodes", || async {
            client.update("shop", id, Changes::new().add("visits", 1)).await.is_ok()
        })
        .await;
    }
    await_peer_connections(&client, &addresses).await;
}
