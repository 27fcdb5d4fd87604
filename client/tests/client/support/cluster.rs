//! Assembles a fake cluster: its nodes, their certificates and the partition layout.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use sojourn_client::{Client, ClientConfig, Connector, Environment, Error};
use sojourn_proto::cluster::v1::cluster_service_server::ClusterServiceServer;
use sojourn_proto::cluster::v1::{Layout, Member, PartitionReplicas};
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::session_service_server::SessionServiceServer;
use tokio::sync::{mpsc, watch};
use tonic::transport::Server;

use super::certificates::TestCa;
use super::network::{MemoryNetwork, TlsConnection, tls_acceptor};
use super::node::{Behavior, FakeNode, FakeNodeState};
use super::sessions::FakeSessionStore;

/// A node's region and name. The node's address is `name:1`.
pub(crate) type NodeSpec = (&'static str, &'static str);

const PARTITION_COUNT: u32 = 4;

/// A cluster of fake nodes that all share one session store.
pub(crate) struct Cluster {
    pub(crate) ca: TestCa,
    network: MemoryNetwork,
    layout: watch::Sender<Layout>,
    nodes: Vec<FakeNode>,
    sessions: Arc<FakeSessionStore>,
}

impl Cluster {
    /// Starts the given nodes. Every partition lists them as its replicas, in the given order of preference.
    pub(crate) fn start(nodes: &[NodeSpec]) -> Self {
        let ca = TestCa::new();
        let network = MemoryNetwork::default();
        let members: Vec<Member> =
            (1..).zip(nodes).map(|(replica_id, node)| build_member(replica_id, *node)).collect();
        let (layout, layout_receiver) = watch::channel(build_layout(1, &members));
        let sessions = Arc::new(FakeSessionStore::default());
        let started = members.into_iter().map(|member| {
            let node = FakeNode {
                member,
                state: Arc::new(FakeNodeState::default()),
                sessions: sessions.clone(),
                layout: layout_receiver.clone(),
            };
            spawn_server(node.clone(), &ca, &network);
            node
        });
        let nodes = started.collect();
        Self { ca, network, layout, nodes, sessions }
    }

    /// Returns the session store that all nodes share.
    pub(crate) fn sessions(&self) -> &FakeSessionStore {
        &self.sessions
    }

    /// Returns a client configuration that connects to the node `seed`, with a short backoff and attempt
    /// timeout.
    pub(crate) fn config(&self, seed: &str) -> ClientConfig {
        let identity = self.ca.issue("sojourn://dev/client/test");
        let mut config = ClientConfig::new([format!("{seed}:1")], "dev", identity);
        (config.backoff_base_ms, config.attempt_timeout_ms) = (1, 200);
        config
    }

    /// Returns a connector that dials the nodes over the in-memory network.
    pub(crate) fn connector(&self) -> Arc<dyn Connector> {
        Arc::new(self.network.clone())
    }

    pub(crate) async fn connect(&self, config: ClientConfig) -> Result<Client, Error> {
        Client::connect_with(config, Environment::simulated(self.connector(), 7)).await
    }

    pub(crate) fn set_behavior(&self, name: &str, behavior: Behavior) {
        *self.node_state(name).behavior.lock().unwrap() = behavior;
    }

    /// Simulates a node crash: breaks the node's connections and rejects new ones.
    pub(crate) fn kill(&self, name: &str) {
        self.network.disconnect(&format!("{name}:1"));
    }

    pub(crate) fn node_state(&self, name: &str) -> &FakeNodeState {
        let node = self.nodes.iter().find(|node| node.member.name == name).unwrap();
        &node.state
    }

    pub(crate) fn received_requests(&self, name: &str) -> Vec<Call> {
        self.node_state(name).requests.lock().unwrap().clone()
    }

    pub(crate) fn open_streams(&self) -> usize {
        self.nodes.iter().map(|node| node.state.open_streams.load(Ordering::SeqCst)).sum()
    }

    /// Publishes a layout that contains only the named nodes.
    pub(crate) fn publish_layout(&self, version: u64, names: &[&str]) {
        let members = self.nodes.iter().map(|node| node.member.clone());
        let members: Vec<Member> = members.filter(|member| names.contains(&member.name.as_str())).collect();
        self.layout.send_replace(build_layout(version, &members));
    }
}

/// Spawns a gRPC server for `node`, which runs until the node's address is disconnected.
fn spawn_server(node: FakeNode, authority: &TestCa, network: &MemoryNetwork) {
    let uri = format!("sojourn://dev/node/{}/{}", node.member.region, node.member.name);
    let acceptor = tls_acceptor(&authority.issue(&uri));
    let mut incoming = network.listen(&node.member.address);
    tokio::spawn(async move {
        let (sender, tls_streams) = mpsc::unbounded_channel();
        let accepting = async {
            while let Some(stream) = incoming.recv().await {
                if let Ok(stream) = acceptor.accept(stream).await {
                    drop(sender.send(Ok::<_, std::io::Error>(TlsConnection(stream))));
                }
            }
        };
        let serving = Server::builder()
            .add_service(SessionServiceServer::new(node.clone()))
            .add_service(ClusterServiceServer::new(node))
            .serve_with_incoming(tokio_stream::wrappers::UnboundedReceiverStream::new(tls_streams));
        tokio::select! { () = accepting => {}, _ = serving => {} }
    });
}

fn build_member(replica_id: u32, (region, name): NodeSpec) -> Member {
    let (name, region, address) = (name.to_owned(), region.to_owned(), format!("{name}:1"));
    Member { replica_id, name, region, address, weight: 1, ..Member::default() }
}

fn build_layout(version: u64, members: &[Member]) -> Layout {
    let replica_ids = members.iter().map(|member| member.replica_id).collect();
    let partitions = vec![PartitionReplicas { replica_ids }; PARTITION_COUNT as usize];
    Layout {
        version,
        partition_count: PARTITION_COUNT,
        nodes: members.to_vec(),
        partitions,
        ..Layout::default()
    }
}
