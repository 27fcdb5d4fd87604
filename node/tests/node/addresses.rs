//! Tests nodes that restart at new addresses, and nodes that restart during a DNS outage.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use sojourn_node::env::{Connection, Environment, Listener, Network, TcpNetwork};
use sojourn_proto::session::v1 as pb;
use tonic::Code;

use crate::support::nodes::{
    TestCluster, TestNode, WAIT_TIMEOUT, assert_converged_and_stop, assert_rejected, start_nodes, wait_until,
};

const FIVE_NODES: [(&str, &str); 5] =
    [("eu", "eu-1"), ("us", "us-1"), ("ap", "ap-1"), ("eu", "eu-2"), ("us", "us-2")];

/// Asserts that every node connects to every other node, and that a logout reaches all of them.
async fn assert_connected_and_replicating(nodes: &[TestNode]) {
    for node in nodes {
        wait_until("linked", || async {
            let peers = node.status().await.unwrap().peers;
            peers.len() == nodes.len() - 1 && peers.iter().all(|peer| peer.connected)
        })
        .await;
    }
    let created = nodes[0].create_session().await;
    let options = pb::WriteOptions {
        consistency: pb::Consistency::All.into(),
        causal_token: created.causal_token.clone(),
        ..Default::default()
    };
    let request = pb::RevokeRequest {
        namespace: "shop".into(),
        session_id: created.session_id.clone(),
        reason: "logout".into(),
        options: Some(options),
        wait: None,
    };
    let mut request = tonic::Request::new(request);
    request.set_timeout(WAIT_TIMEOUT);
    nodes[1].session_client().revoke(request).await.unwrap();
    for node in nodes {
        assert_rejected(
            node.get_session(&created.session_id).await,
            Code::FailedPrecondition,
            "SESSION_REVOKED",
        );
    }
}

async fn start_five_voters(cluster: &TestCluster) -> Vec<TestNode> {
    let nodes = start_nodes(cluster, 5, "").await;
    wait_until("all five nodes are voters", || async { nodes[0].voter_count().await == 5 }).await;
    nodes
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_recovers_when_most_followers_change_address() {
    let mut cluster = TestCluster::new(&FIVE_NODES);
    let mut nodes: Vec<Option<TestNode>> = start_five_voters(&cluster).await.into_iter().map(Some).collect();
    let leader = nodes[0].as_ref().unwrap().status().await.unwrap().raft_leader;
    let mut moved = Vec::new();
    for (index, node) in nodes.iter_mut().enumerate() {
        let replica = node.as_ref().unwrap().status().await.unwrap().node.unwrap().replica_id;
        if replica != leader && moved.len() < 3 {
            node.take().unwrap().stop().await;
            cluster.change_address(index);
            moved.push(index);
        }
    }
    for index in moved {
        nodes[index] = Some(cluster.start(index, "").await);
    }
    let nodes: Vec<TestNode> = nodes.into_iter().flatten().collect();
    assert_connected_and_replicating(&nodes).await;
    assert_converged_and_stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_recovers_when_all_nodes_change_address() {
    let mut cluster = TestCluster::new(&FIVE_NODES);
    for node in start_five_voters(&cluster).await {
        node.stop().await;
    }
    (0..5).for_each(|index| cluster.change_address(index));
    let mut nodes = Vec::new();
    for index in 0..5 {
        nodes.push(cluster.start(index, "").await);
    }
    assert_connected_and_replicating(&nodes).await;
    assert_converged_and_stop(nodes).await;
}

/// A TCP network with a fake DNS resolver that the test can turn off.
struct FakeDnsNetwork {
    is_dns_down: AtomicBool,
    addresses_by_name: BTreeMap<String, String>,
}

#[async_trait]
impl Network for FakeDnsNetwork {
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        TcpNetwork.listen(address).await
    }

    async fn connect(&self, address: &str) -> io::Result<Box<dyn Connection>> {
        let resolved =
            if address.starts_with("127.") { address.to_owned() } else { self.resolve_name(address)? };
        TcpNetwork.connect(&resolved).await
    }

    async fn resolve(&self, address: &str) -> io::Result<Vec<String>> {
        Ok(vec![self.resolve_name(address)?])
    }
}

impl FakeDnsNetwork {
    fn resolve_name(&self, address: &str) -> io::Result<String> {
        let resolved =
            self.addresses_by_name.get(address).filter(|_| !self.is_dns_down.load(Ordering::Relaxed));
        resolved.cloned().ok_or_else(|| io::Error::other("no name server answers"))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_reconnect_during_a_dns_outage() {
    let mut cluster = TestCluster::new(&[("eu", "eu-1"), ("us", "us-1"), ("ap", "ap-1")]);
    cluster.advertises_host_names = true;
    let addresses =
        (0..3).map(|index| (cluster.advertised_address(index), cluster.listen_address(index).to_owned()));
    let network = Arc::new(FakeDnsNetwork {
        is_dns_down: AtomicBool::new(false),
        addresses_by_name: addresses.collect(),
    });
    let env = || Environment { network: network.clone(), ..Environment::real() };
    let mut nodes = Vec::new();
    for index in 0..3 {
        nodes.push(cluster.start_with_env(env(), index, "").await);
    }
    assert_connected_and_replicating(&nodes).await;

    network.is_dns_down.store(true, Ordering::Relaxed);
    // A restart closes the node's connections. Both sides must reconnect using the addresses that they
    // resolved earlier.
    for index in [2, 0] {
        nodes.remove(index).stop().await;
        nodes.insert(index, cluster.start_with_env(env(), index, "").await);
    }
    assert_connected_and_replicating(&nodes).await;
    assert_converged_and_stop(nodes).await;
}
