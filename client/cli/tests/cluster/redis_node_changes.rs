//! Tests the Redis clients of a node that joins the cluster, or is drained, removed or stopped.

use std::io::ErrorKind;
use std::time::Instant;

use sojourn_client::cluster_types::{NodeAction, NodeChange};
use tokio::net::TcpStream;
use tokio::task::block_in_place;

use crate::extra_node::{ExtraNode, is_extra_node_serving, write_cluster_certificates};
use crate::harness::{Cluster, WAIT_TIMEOUT, eventually, poll_rapidly};
use crate::redis_client::RedisClient;

const BUSY_CLIENT_COUNT: usize = 4;

/// Restarts a node of the cluster with a Redis port.
async fn enable_redis(cluster: &Cluster, name: &str, address: &str) -> ExtraNode {
    block_in_place(|| cluster.cli_ok(&["node", "stop", name]));
    let node = ExtraNode::take_over(cluster, name, &[("redis", "listen", address)]);
    RedisClient::connect_when_ready(address).await;
    node
}

async fn await_closed_port(address: &str) {
    poll_rapidly("the Redis port refuses connections", || async {
        TcpStream::connect(address).await.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    })
    .await;
}

/// Sends pipelines that increment `key` without a pause, until the node closes the connection. Returns the
/// last acknowledged value.
async fn increment_until_closed(mut connection: RedisClient, key: String) -> u64 {
    let increment = format!("INCR {key}");
    let get = format!("GET {key}");
    let mut value = 0;
    loop {
        let replies = connection.run_typed(&[&increment, "PING", "MULTI", &increment, "EXEC", &get]).await;
        if replies.is_empty() {
            return value;
        }
        value += 2;
        let expected = format!(":{} +PONG +OK +QUEUED :{value} ${value}", value - 1);
        assert_eq!(replies.join(" "), expected, "a pipeline must get all of its replies, or none");
    }
}

/// Calls `leave` on a node of a five-node region that has busy and idle clients. Checks that none of them
/// gets an error, and that no write is applied without a reply.
async fn assert_clients_leave_cleanly(addresses: [&str; 2], leave: impl FnOnce(&Cluster, &mut ExtraNode)) {
    let [leaving_address, staying_address] = addresses;
    let cluster = Cluster::start("eu", 5);
    let _staying = enable_redis(&cluster, "eu-4", staying_address).await;
    let mut leaving = enable_redis(&cluster, "eu-5", leaving_address).await;
    let mut idle = RedisClient::connect_when_ready(leaving_address).await;
    let mut clients = Vec::new();
    for number in 0..BUSY_CLIENT_COUNT {
        let connection = RedisClient::connect_when_ready(leaving_address).await;
        clients.push(tokio::spawn(increment_until_closed(connection, format!("counter:{number}"))));
    }
    let read_counter = |number: usize| async move {
        let mut connection = RedisClient::connect_when_ready(staying_address).await;
        connection.run_typed(&[&format!("GET counter:{number}")]).await.concat()
    };
    for number in 0..BUSY_CLIENT_COUNT {
        eventually("the client has started", || async { read_counter(number).await != "$nil" }).await;
    }

    block_in_place(|| leave(&cluster, &mut leaving));

    for (number, client) in clients.into_iter().enumerate() {
        let acknowledged = tokio::time::timeout(WAIT_TIMEOUT, client).await.unwrap().unwrap();
        assert_eq!(read_counter(number).await, format!("${acknowledged}"), "a write got no reply");
    }
    assert!(idle.run_typed(&["PING"]).await.is_empty(), "the idle connection must be closed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_node_closes_connections_between_pipelines() {
    assert_clients_leave_cleanly(["127.0.0.1:24410", "127.0.0.1:24411"], |_, node| {
        node.terminate();
        node.wait_for_exit();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_node_closes_connections_between_pipelines() {
    assert_clients_leave_cleanly(["127.0.0.1:24412", "127.0.0.1:24413"], |cluster, node| {
        cluster.cli_ok(&["node", "remove", "eu-5", "--yes"]);
        node.wait_for_exit();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drained_node_closes_connections_between_pipelines() {
    assert_clients_leave_cleanly(["127.0.0.1:24414", "127.0.0.1:24415"], |cluster, _| {
        cluster.cli_ok(&["node", "drain", "eu-5", "--yes"]);
    })
    .await;
}

/// A drained node no longer receives global logouts, so it must not rely on its own principal records.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drained_node_respects_global_logout_and_then_steers_clients_away() {
    const ADDRESS: &str = "127.0.0.1:24416";
    let cluster = Cluster::start("eu", 3);
    let _node = enable_redis(&cluster, "eu-3", ADDRESS).await;
    let client = cluster.client("eu").await;
    let drain = NodeChange { node: "eu-3".into(), action: NodeAction::Drain.into(), ..Default::default() };
    // The connection stays open only briefly after the drain, so a slow machine may need several rounds.
    for round in 0.. {
        assert!(round < 10, "the drained node never forwarded the transaction");
        let mut connection = RedisClient::connect_when_ready(ADDRESS).await;
        let key = |user: &str| format!("sess:{user}{round:029}");
        for user in ["ada", "bob"] {
            let login = format!(r#"SET {} '{{"passport":{{"user":"{user}"}}}}' EX 600"#, key(user));
            assert_eq!(connection.run_typed(&[&login]).await, ["+OK"]);
        }
        // An open `MULTI` block delays the close.
        assert_eq!(connection.run_typed(&["MULTI"]).await, ["+OK"]);
        client.change_nodes(&drain).await.unwrap();
        await_closed_port(ADDRESS).await;
        client.end_all_sessions("redis", "ada").wait_all_regions().await.unwrap();
        let [ada, bob] = ["ada", "bob"].map(|user| format!("EXISTS {}", key(user)));
        let replies = connection.run_typed(&[&ada, &bob, "EXEC"]).await;
        if !replies.is_empty() {
            assert_eq!(replies, ["+QUEUED", "+QUEUED", ":0", ":1"]);
            break;
        }
        block_in_place(|| cluster.cli_ok(&["node", "drain", "eu-3", "--undo", "--yes"]));
    }

    eventually("the port reopens", || async { TcpStream::connect(ADDRESS).await.is_ok() }).await;
    let mut connection = RedisClient::connect(ADDRESS).await;
    let replies = connection.run_typed(&["PING", "ROLE", "SENTINEL masters", "GET key"]).await;
    assert_eq!(replies.iter().filter(|reply| reply.starts_with("-LOADING ")).count(), 4, "{replies:?}");

    block_in_place(|| cluster.cli_ok(&["node", "drain", "eu-3", "--undo", "--yes"]));
    assert_eq!(RedisClient::connect_when_ready(ADDRESS).await.run_typed(&["SET key value"]).await, ["+OK"]);
}

/// A new node is ready before it has synced the global partition, which contains the global logouts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn joining_node_respects_earlier_global_logout() {
    const ADDRESS: &str = "127.0.0.1:24417";
    const NEW_NODE_ADDRESS: &str = "127.0.0.1:24418";
    let data = tempfile::tempdir().unwrap();
    write_cluster_certificates(&data.path().join("tls"));
    let cluster = Cluster::start_in(data, "eu", 3);
    let _node = enable_redis(&cluster, "eu-3", ADDRESS).await;
    let mut connection = RedisClient::connect_when_ready(ADDRESS).await;
    let key = |user: &str| format!("sess:{user}{:029}", 0);
    for user in ["ada", "bob"] {
        let login = format!(r#"SET {} '{{"passport":{{"user":"{user}"}}}}' EX 600"#, key(user));
        assert_eq!(connection.run_typed(&[&login]).await, ["+OK"]);
    }
    let client = cluster.client("eu").await;
    client.end_all_sessions("redis", "ada").wait_all_regions().await.unwrap();

    let _new_node = ExtraNode::start_with(&cluster, "127.0.0.1:24419", |mut config| {
        let redis = config.entry("redis").or_insert_with(|| toml::Table::new().into());
        redis.as_table_mut().unwrap().insert("listen".into(), NEW_NODE_ADDRESS.into());
        config
    });
    let mut connection = RedisClient::connect_when_ready(NEW_NODE_ADDRESS).await;
    let [ada, bob] = ["ada", "bob"].map(|user| format!("EXISTS {}", key(user)));
    let started = Instant::now();
    loop {
        let has_joined = is_extra_node_serving(&client).await;
        assert_eq!(connection.run_typed(&[&ada, &bob]).await, [":0", ":1"]);
        if has_joined {
            break;
        }
        assert!(started.elapsed() < WAIT_TIMEOUT, "timed out waiting for the node to get partitions");
    }
}
