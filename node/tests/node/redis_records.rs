//! Tests large and frequently changed Redis keys in a region whose nodes forward requests.

use crate::redis::redis_listen_config;
use crate::support::RedisClient;
use crate::support::nodes::{TestCluster, TestNode, free_address, wait_for_stable_cluster};

/// Starts five nodes with three replicas per partition, and connects a Redis client to each node.
async fn start_five_node_region(extra_config: &str) -> (TestCluster, Vec<TestNode>, Vec<RedisClient>) {
    let cluster = TestCluster::new(&["eu-1", "eu-2", "eu-3", "eu-4", "eu-5"].map(|name| ("eu", name)));
    let addresses = [(); 5].map(|()| free_address());
    let mut nodes = Vec::new();
    for (index, address) in addresses.iter().enumerate() {
        nodes.push(cluster.start(index, &(redis_listen_config(address) + extra_config)).await);
    }
    wait_for_stable_cluster(&nodes).await;
    let clients =
        futures::future::join_all(addresses.iter().map(|address| RedisClient::connect(address))).await;
    (cluster, nodes, clients)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_value_is_written_and_read_through_every_node() {
    let (_cluster, nodes, mut clients) = start_five_node_region("").await;
    for writer in 0..clients.len() {
        let value = writer.to_string().repeat(600 << 10);
        assert_eq!(clients[writer].run_when_owned(&["SET", "large", &value]).await, "OK");
        for reader in &mut clients {
            assert!(reader.run_when_owned(&["GET", "large"]).await == value, "written through node {writer}");
        }
    }
    futures::future::join_all(nodes.into_iter().map(TestNode::stop)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelined_large_reads_stay_within_the_buffer_limit_at_every_node() {
    let (_cluster, nodes, mut clients) =
        start_five_node_region("[transport]\nclient_buffer_bytes_max = 33554432\n").await;
    let value = "x".repeat(600 << 10);
    assert_eq!(clients[0].run_when_owned(&["SET", "large", &value]).await, "OK");
    for client in &mut clients {
        assert!(client.run_when_owned(&["GET", "large"]).await == value);
        // Reads run locally, at the owner, after a write of their connection, or as transactions.
        for (first, command, expected) in [
            ("PING", "GET large", value.clone()),
            ("RENAME large large", "GET large", value.clone()),
            ("PING", "MGET large missing", format!("{value} nil")),
        ] {
            let lines: Vec<_> = [first].into_iter().chain([command; 200]).map(str::to_owned).collect();
            let replies = client.run_pipelined_when_owned(&lines).await;
            assert!(replies[1..].iter().all(|reply| *reply == expected), "{first}, {command}");
        }
    }
    futures::future::join_all(nodes.into_iter().map(TestNode::stop)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_and_fields_can_be_added_and_removed_indefinitely() {
    let (_cluster, nodes, mut clients) =
        start_five_node_region("[[redis.prefix]]\nstarts_with = 'doc'\njson = true\n").await;
    clients[0]
        .assert_replies(&[("HSET hash kept 1", "1"), ("SADD set kept", "1"), ("EXPIRE hash 5000", "1")])
        .await;
    // The tombstones of this many removed names are pruned several times.
    for number in 0..300 {
        let name = format!("{number:0200}");
        let document = format!(r#"{{"kept":1,"{name}":2}}"#);
        for (command, reply) in [
            (&["HSET", "hash", &name, "2"][..], "1"),
            (&["HDEL", "hash", &name], "1"),
            (&["SADD", "set", &name], "1"),
            (&["SREM", "set", &name], "1"),
            (&["SET", "doc", &document], "OK"),
            (&["GET", "doc"], &document),
        ] {
            assert_eq!(clients[number % 5].run_when_owned(command).await, reply, "{command:?}");
        }
    }
    for client in &mut clients {
        client
            .assert_replies(&[("HGETALL hash", "kept 1"), ("SMEMBERS set", "kept"), ("TTL set", "-1")])
            .await;
        let ttl: u32 = client.run_inline("TTL hash").await.parse().unwrap();
        assert!((4_000..=5_000).contains(&ttl), "{ttl}");
    }
    futures::future::join_all(nodes.into_iter().map(TestNode::stop)).await;
}
