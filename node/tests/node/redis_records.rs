//! Tests large and frequently changed Redis keys in a region whose nodes forward requests.

use crate::redis::{Redis, listening};
use crate::support::nodes::{TestNode, World, free_address, settled};

/// Starts five nodes with three replicas per partition, and connects a Redis client to each node.
async fn region_of_five(more: &str) -> (World, Vec<TestNode>, Vec<Redis>) {
    let world = World::new(&["eu-1", "eu-2", "eu-3", "eu-4", "eu-5"].map(|name| ("eu", name)));
    let addresses = [(); 5].map(|()| free_address());
    let mut nodes = Vec::new();
    for (index, address) in addresses.iter().enumerate() {
        nodes.push(world.start(index, &(listening(address) + more)).await);
    }
    settled(&nodes).await;
    let clients = futures::future::join_all(addresses.iter().map(|address| Redis::connect(address))).await;
    (world, nodes, clients)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_value_is_written_and_read_through_every_node() {
    let (_world, nodes, mut clients) = region_of_five("").await;
    for writer in 0..clients.len() {
        let value = writer.to_string().repeat(600 << 10);
        let set = format!("*3\r\n$3\r\nSET\r\n$5\r\nlarge\r\n${}\r\n{value}", value.len());
        assert_eq!(clients[writer].ask(&set).await, "OK");
        for reader in &mut clients {
            assert!(reader.ask("GET large").await == value, "written through node {writer}");
        }
    }
    futures::future::join_all(nodes.into_iter().map(TestNode::stop)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_and_fields_may_come_and_go_without_limit() {
    let (_world, nodes, mut clients) =
        region_of_five("[[redis.prefix]]\nstarts_with = 'doc'\njson = true\n").await;
    clients[0]
        .assert_all(&[("HSET hash kept 1", "1"), ("SADD set kept", "1"), ("EXPIRE hash 5000", "1")])
        .await;
    // The tombstones of this many removed names exceed the size at which the record is rewritten from
    // scratch.
    for number in 0..300 {
        let name = format!("{number:0200}");
        let document = format!(r#"{{"kept":1,"{name}":2}}"#);
        let lines = [
            format!("HSET hash {name} 2"),
            format!("HDEL hash {name}"),
            format!("SADD set {name}"),
            format!("SREM set {name}"),
            format!("SET doc '{document}'"),
            "GET doc".to_owned(),
        ];
        assert_eq!(clients[number % 5].ask_together(&lines).await, ["1", "1", "1", "1", "OK", &document]);
    }
    for client in &mut clients {
        client.assert_all(&[("HGETALL hash", "kept 1"), ("SMEMBERS set", "kept"), ("TTL set", "-1")]).await;
        let ttl: u32 = client.ask("TTL hash").await.parse().unwrap();
        assert!((4_000..=5_000).contains(&ttl), "{ttl}");
    }
    futures::future::join_all(nodes.into_iter().map(TestNode::stop)).await;
}
