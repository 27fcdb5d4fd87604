//! Tests nodes that restart at new addresses, and nodes that restart during a DNS outage.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use sojourn_node::env::{Connection, Environment, Listener, Network, TcpNetwork};
use sojourn_proto::session::v1 as pb;
use tonic::Code;

use crate::support::nodes::{PATIENCE, TestNode, World, assert_refused, end_equal, start_all, until};

const FIVE: [(&str, &str); 5] =
    [("eu", "eu-1"), ("us", "us-1"), ("ap", "ap-1"), ("eu", "eu-2"), ("us", "us-2")];

/// Asserts that every node connects to every other node, and that a logout reaches all of them.
async fn works(nodes: &[TestNode]) {
    for node in nodes {
        until("linked", || async {
            let peers = node.status().await.unwrap().peers;
            peers.len() == nodes.len() - 1 && peers.iter().all(|peer| peer.connected)
        })
        .await;
    }
    let made = nodes[0].create().await;
    let options = pb::WriteOptions {
        consistency: pb::Consistency::All.into(),
        causal_token: made.causal_token.clone(),
        ..Default::default()
    };
    let request = pb::RevokeRequest {
        namespace: "shop".into(),
        session_id: made.session_id.clone(),
        reason: "logout".into(),
        options: Some(options),
        wait: None,
    };
    let mut request = tonic::Request::new(request);
    request.set_timeout(PATIENCE);
    nodes[1].sessions().revoke(request).await.unwrap();
    for node in nodes {
        assert_refused(node.get(&made.session_id).await, Code::FailedPrecondition, "SESSION_REVOKED");
    }
}

async fn five(world: &World) -> Vec<TestNode> {
    let nodes = start_all(world, 5, "").await;
    until("all vote", || async { nodes[0].voters().await == 5 }).await;
    nodes
}

#[tokio::test(flavor = "multi_thread")]
async fn most_voters_come_back_at_new_addresses_while_the_leader_stays() {
    let mut world = World::new(&FIVE);
    let mut nodes: Vec<Option<TestNode>> = five(&world).await.into_iter().map(Some).collect();
    let leader = nodes[0].as_ref().unwrap().status().await.unwrap().raft_leader;
    let mut moved = Vec::new();
    for (index, node) in nodes.iter_mut().enumerate() {
        let replica = node.as_ref().unwrap().status().await.unwrap().node.unwrap().replica_id;
        if replica != leader && moved.len() < 3 {
            node.take().unwrap().stop().await;
            world.move_away(index);
            moved.push(index);
        }
    }
    for index in moved {
        nodes[index] = Some(world.start(index, "").await);
    }
    let nodes: Vec<TestNode> = nodes.into_iter().flatten().collect();
    works(&nodes).await;
    end_equal(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_come_back_at_new_addresses() {
    let mut world = World::new(&FIVE);
    for node in five(&world).await {
        node.stop().await;
    }
    (0..5).for_each(|index| world.move_away(index));
    let mut nodes = Vec::new();
    for index in 0..5 {
        nodes.push(world.start(index, "").await);
    }
    works(&nodes).await;
    end_equal(nodes).await;
}

/// A TCP network with a fake DNS resolver that the test can turn off.
struct Named {
    is_away: AtomicBool,
    addresses: BTreeMap<String, String>,
}

#[async_trait]
impl Network for Named {
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        TcpNetwork.listen(address).await
    }

    async fn connect(&self, address: &str) -> io::Result<Box<dyn Connection>> {
        let found = if address.starts_with("127.") { address.to_owned() } else { self.look_up(address)? };
        TcpNetwork.connect(&found).await
    }

    async fn resolve(&self, address: &str) -> io::Result<Vec<String>> {
        Ok(vec![self.look_up(address)?])
    }
}

impl Named {
    fn look_up(&self, address: &str) -> io::Result<String> {
        let found = self.addresses.get(address).filter(|_| !self.is_away.load(Ordering::Relaxed));
        found.cloned().ok_or_else(|| io::Error::other("no name server answers"))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_find_each_other_by_name_while_no_name_is_resolved() {
    let mut world = World::new(&[("eu", "eu-1"), ("us", "us-1"), ("ap", "ap-1")]);
    world.has_names = true;
    let addresses = (0..3).map(|index| (world.advertised(index), world.address(index).to_owned()));
    let network = Arc::new(Named { is_away: AtomicBool::new(false), addresses: addresses.collect() });
    let env = || Environment { network: network.clone(), ..Environment::real() };
    let mut nodes = Vec::new();
    for index in 0..3 {
        nodes.push(world.start_in(env(), index, "").await);
    }
    works(&nodes).await;

    network.is_away.store(true, Ordering::Relaxed);
    // A restart closes the node's connections. Both sides must reconnect using the addresses that they
    // resolved earlier.
    for index in [2, 0] {
        nodes.remove(index).stop().await;
        nodes.insert(index, world.start_in(env(), index, "").await);
    }
    works(&nodes).await;
    end_equal(nodes).await;
}
