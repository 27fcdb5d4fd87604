//! Runs real nodes inside the test process, with sled on a real disk and TLS on real sockets.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use sojourn_node::config::internal::Settings;
use sojourn_node::env::Environment;
use sojourn_node::internal::run_node;
use sojourn_node::run::ProcessContext;
use sojourn_node::security::{ClusterKey, NodeTls, PeerIdentity, TlsFiles};
use sojourn_node::store::{EncryptedStore, SledStore, Store};
use sojourn_node::telemetry::Readiness;
use sojourn_node::transport::{
    ExpectedPeerIdentity, PeerAddressOverrides, PeerChannels, TlsChannels, TransportLimits,
};
use sojourn_proto::cluster::v1 as cluster;
use sojourn_proto::cluster::v1::cluster_service_client::ClusterServiceClient;
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};
use tonic_types::StatusExt;

use super::TestCa;

/// How long a test waits for a condition before it fails.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The directory, CA and node addresses of a test cluster. Its nodes are started individually.
pub(crate) struct TestCluster {
    dir: tempfile::TempDir,
    ca: TestCa,
    /// The region, name and listen address of each node.
    nodes: Vec<(&'static str, &'static str, String)>,
    /// Whether nodes advertise the host name `NAME.example` instead of their IP address.
    pub(crate) advertises_host_names: bool,
}

/// A handle to a running node, with a gRPC channel to it.
pub(crate) struct TestNode {
    pub(crate) channel: Channel,
    /// The flag that `/readyz` reports, if the node runs in this process.
    pub(crate) serving: Option<Arc<Readiness>>,
    shutdown_token: CancellationToken,
    task: JoinHandle<()>,
}

impl TestCluster {
    /// Prepares a cluster of the given (region, name) nodes without starting them. The first node is the
    /// bootstrap node.
    pub(crate) fn new(nodes: &[(&'static str, &'static str)]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let ca = TestCa::new(&dir.path().join("tls"));
        std::fs::write(dir.path().join("cluster.key"), "5a".repeat(32)).unwrap();
        let nodes = nodes.iter().map(|(region, name)| (*region, *name, free_address())).collect();
        Self { dir, ca, nodes, advertises_host_names: false }
    }

    /// Assigns a new address to a stopped node.
    pub(crate) fn change_address(&mut self, index: usize) {
        self.nodes[index].2 = free_address();
    }

    /// Returns the CA that signs the cluster's certificates.
    pub(crate) fn ca(&self) -> &TestCa {
        &self.ca
    }

    fn config(&self, index: usize, extra_config: &str) -> Settings {
        Settings::parse(&self.config_text(index, extra_config)).unwrap()
    }

    /// Returns the address that the node advertises to its peers.
    pub(crate) fn advertised_address(&self, index: usize) -> String {
        let (_, name, address) = &self.nodes[index];
        if self.advertises_host_names {
            address.replace("127.0.0.1", &format!("{name}.example"))
        } else {
            address.clone()
        }
    }

    /// Returns the address on which the node listens.
    pub(crate) fn listen_address(&self, index: usize) -> &str {
        &self.nodes[index].2
    }

    /// Returns the cluster's directory. Each node stores its data in a subdirectory named after the node.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Issues the node's certificate and returns its configuration as TOML, with `extra_config` appended.
    pub(crate) fn config_text(&self, index: usize, extra_config: &str) -> String {
        let (region, name, address) = &self.nodes[index];
        let files = self.ca.issue(name, &[&format!("sojourn://dev/node/{region}/{name}")]);
        let shown = |path: &Path| path.display().to_string();
        format!(
            "[node]\ncluster_id = 'dev'\nname = '{name}'\nregion = '{region}'\nlisten = '{address}'\n\
             advertise = '{}'\ndata_dir = '{}'\nbootstrap = {}\nbootstrap_wait_ms = 0\nseeds = ['{}']\n\
             [tls]\ncert_file = '{}'\nkey_file = '{}'\nca_file = '{}'\n\
             [keys]\ncluster_key_file = '{}'\n{extra_config}",
            self.advertised_address(index),
            shown(&self.dir.path().join(name)),
            index == 0,
            self.advertised_address(0),
            shown(&files.cert_file),
            shown(&files.key_file),
            shown(&files.ca_file),
            shown(&self.dir.path().join("cluster.key")),
        )
    }

    /// Connects to a node that runs as a separate process, and waits until it is ready.
    pub(crate) async fn connect_to_process(&self, index: usize) -> TestNode {
        let task = tokio::spawn(std::future::ready(()));
        let shutdown_token = CancellationToken::new();
        let node = TestNode { channel: self.channel(index), serving: None, shutdown_token, task };
        wait_until("ready", || async { node.status().await.is_ok_and(|status| status.ready) }).await;
        node
    }

    /// Starts a node in this process and waits until it is ready.
    pub(crate) async fn start(&self, index: usize, extra_config: &str) -> TestNode {
        self.start_with_env(Environment::real(), index, extra_config).await
    }

    /// Starts a node with a custom environment, such as a fake clock, and waits until it is ready.
    pub(crate) async fn start_with_env(
        &self,
        env: Environment,
        index: usize,
        extra_config: &str,
    ) -> TestNode {
        let sled = open_store(&self.config(index, extra_config)).await;
        self.start_with_store(sled, env, index, extra_config).await
    }

    /// Starts a node on the given store and waits until it is ready.
    pub(crate) async fn start_with_store(
        &self,
        disk: Arc<dyn Store>,
        env: Environment,
        index: usize,
        extra_config: &str,
    ) -> TestNode {
        let config = self.config(index, extra_config);
        let shutdown_token = CancellationToken::new();
        let key = ClusterKey::read(&config.keys.cluster_key_file).unwrap();
        let disk_keys = config.keys.disk_keys().unwrap();
        let store = Arc::new(
            EncryptedStore::open_with_disk_keys(disk, &key.at_rest_key(), disk_keys.as_ref(), &env.rng)
                .unwrap(),
        );
        let stopping = shutdown_token.clone().cancelled_owned();
        let process = ProcessContext::default();
        let serving = Some(process.serving.clone());
        let task =
            tokio::spawn(async move { run_node(&process, config, env, store, stopping).await.unwrap() });
        let node = TestNode { channel: self.channel(index), serving, shutdown_token, task };
        wait_until("ready", || async { node.status().await.is_ok_and(|status| status.ready) }).await;
        node
    }

    fn channel(&self, index: usize) -> Channel {
        self.channel_with_certificate(index, &self.ca.issue("client", &["sojourn://dev/client/shop"]))
    }

    /// Returns a channel to a node that authenticates as the client `shop` with the given certificate files.
    pub(crate) fn channel_with_certificate(&self, index: usize, files: &TlsFiles) -> Channel {
        self.build_channel(index, files, "shop")
    }

    /// Returns a channel to a node that authenticates as the client `name`, with a newly issued certificate.
    pub(crate) fn channel_as_client(&self, index: usize, name: &str) -> Channel {
        let files = self.ca.issue(name, &[&format!("sojourn://dev/client/{name}")]);
        self.build_channel(index, &files, name)
    }

    fn build_channel(&self, index: usize, files: &TlsFiles, name: &str) -> Channel {
        let env = Environment::real();
        let identity = PeerIdentity::Client { name: name.to_owned() };
        let tls = NodeTls::load(files, "dev", &identity, env.clock.clone()).unwrap();
        let channels = TlsChannels::new(env, tls, TransportLimits::default(), PeerAddressOverrides::new());
        channels.channel(&self.nodes[index].2, ExpectedPeerIdentity::AnyNode)
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        // A node that is still running can create a file during the removal, which `TempDir` does not retry.
        let is_not_empty = |error: std::io::Error| error.kind() == std::io::ErrorKind::DirectoryNotEmpty;
        while std::fs::remove_dir_all(self.dir()).is_err_and(is_not_empty) {}
    }
}

/// Polls `condition` until it is true. Panics with `description` after `WAIT_TIMEOUT`.
pub(crate) async fn wait_until(description: &str, condition: impl AsyncFnMut() -> bool) {
    wait_up_to(WAIT_TIMEOUT, description, condition).await;
}

pub(crate) async fn wait_up_to(
    timeout: Duration,
    description: &str,
    mut condition: impl AsyncFnMut() -> bool,
) {
    let reached = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(timeout, reached)
        .await
        .unwrap_or_else(|_| panic!("timed out waiting for: {description}"));
}

/// Sends a request that the node must give up on just before its short deadline. Repeats it if the client's own
/// timer fires first, as it can on a busy machine.
pub(crate) async fn send_with_short_deadline<M: Clone, R>(
    message: M,
    send: impl AsyncFn(Request<M>) -> Result<R, Status>,
) -> Result<R, Status> {
    let mut outcome = Err(Status::cancelled(""));
    wait_until("a response before the deadline", async || {
        let mut request = Request::new(message.clone());
        request.set_timeout(Duration::from_millis(500));
        outcome = send(request).await;
        !outcome.as_ref().is_err_and(|status| status.code() == Code::Cancelled)
    })
    .await;
    outcome
}

/// Starts the first `count` nodes in order, and waits until they are connected and agree on the layout.
pub(crate) async fn start_nodes(cluster: &TestCluster, count: usize, extra_config: &str) -> Vec<TestNode> {
    let mut nodes = Vec::new();
    for index in 0..count {
        nodes.push(cluster.start(index, extra_config).await);
    }
    wait_for_stable_cluster(&nodes).await;
    nodes
}

/// Waits until all nodes are connected, ready and agree on the layout, with no rebalancing in progress.
pub(crate) async fn wait_for_stable_cluster(nodes: &[TestNode]) {
    for node in nodes {
        wait_until("linked", || async {
            let status = node.status().await.unwrap();
            status.peers.len() == nodes.len() - 1 && status.peers.iter().all(|peer| peer.connected)
        })
        .await;
    }
    wait_until("all nodes are ready with the same layout", || async {
        let mut layouts = BTreeSet::new();
        for node in nodes {
            let status = node.status().await.unwrap();
            layouts.insert((status.ready, status.layout_version, status.next_layout_version));
        }
        layouts.len() == 1 && layouts.iter().all(|(ready, _, next)| *ready && *next == 0)
    })
    .await;
}

/// Waits until all nodes have equal digests, and then stops them.
pub(crate) async fn assert_converged_and_stop(nodes: Vec<TestNode>) {
    for node in &nodes {
        // Fetch the first node's digests each time, because it may still be receiving writes.
        let equal =
            || async { node.status().await.unwrap().digests == nodes[0].status().await.unwrap().digests };
        wait_until("equal", equal).await;
    }
    for node in nodes {
        node.stop().await;
    }
}

/// Opens the node's store, retrying until the tasks of a recently stopped node have released it.
async fn open_store(config: &Settings) -> Arc<SledStore> {
    let opened = async {
        loop {
            match SledStore::open(&config.node.data_dir, config.store.clone()) {
                Ok(store) => return store,
                Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, opened).await.expect("timed out waiting for the store to close")
}

/// Returns a loopback address that stays free until its node starts, and while that node is stopped.
///
/// No two tests get the same port. The ports are below the ephemeral range, which the system uses for
/// outgoing connections and for listeners on port 0. They are also below the ports that `sojourn bench`
/// picks.
pub(crate) fn free_address() -> String {
    static NEXT_PORT: AtomicU16 = AtomicU16::new(10_000);
    // Bind without listening, because a process that another test spawns at this moment keeps a copy of the
    // socket until its `exec`.
    let is_free = |address: &String| {
        let probe = tokio::net::TcpSocket::new_v4().unwrap();
        probe.set_reuseaddr(true).unwrap();
        probe.bind(address.parse().unwrap()).is_ok()
    };
    std::iter::repeat_with(|| format!("127.0.0.1:{}", NEXT_PORT.fetch_add(1, Ordering::Relaxed)))
        .find(is_free)
        .unwrap()
}

impl TestNode {
    pub(crate) fn session_client(&self) -> SessionServiceClient<Channel> {
        SessionServiceClient::new(self.channel.clone())
    }

    pub(crate) async fn status(&self) -> Result<cluster::GetStatusResponse, Status> {
        let request = cluster::GetStatusRequest { include_digests: true };
        Ok(ClusterServiceClient::new(self.channel.clone()).get_status(request).await?.into_inner())
    }

    /// Returns the number of Raft voters in the cluster.
    pub(crate) async fn voter_count(&self) -> usize {
        let request = cluster::ListMembersRequest {};
        let members = ClusterServiceClient::new(self.channel.clone()).list_members(request).await.unwrap();
        members.into_inner().members.iter().filter(|member| member.voter).count()
    }

    pub(crate) async fn stop(self) {
        drop(self.channel);
        self.shutdown_token.cancel();
        tokio::time::timeout(WAIT_TIMEOUT, self.task).await.expect("the node did not stop").unwrap();
    }

    pub(crate) async fn create_session(&self) -> pb::CreateResponse {
        let request = pb::CreateRequest { namespace: "shop".into(), ..Default::default() };
        self.session_client().create(request).await.unwrap().into_inner()
    }

    /// Creates a session in which `principal` is logged in, and returns its ID.
    pub(crate) async fn log_in(&self, principal: &str) -> String {
        let auth = pb::AuthBlock { principal: principal.into(), level: 1, ..Default::default() };
        let changes = pb::Changes { set_auth: Some(auth), ..Default::default() };
        let create =
            pb::CreateRequest { namespace: "shop".into(), changes: Some(changes), ..Default::default() };
        self.session_client().create(create).await.unwrap().into_inner().session_id
    }

    pub(crate) async fn get_session(&self, id: &str) -> Result<pb::Session, Status> {
        let request = pb::GetRequest { namespace: "shop".into(), session_id: id.into(), options: None };
        Ok(self.session_client().get(request).await?.into_inner().session.unwrap())
    }

    pub(crate) async fn update_session(
        &self,
        request: pb::UpdateRequest,
    ) -> Result<pb::UpdateResponse, Status> {
        Ok(self.session_client().update(request).await?.into_inner())
    }
}

pub(crate) fn text_value(text: &str) -> pb::Value {
    pb::Value { kind: Some(pb::value::Kind::Text(text.into())) }
}

/// Builds a request that sets one attribute and asks for the updated session in the response.
pub(crate) fn set_attribute_request(id: &str, name: &str, value: pb::Value) -> pb::UpdateRequest {
    let set_attributes = [(name.to_owned(), value)].into();
    pb::UpdateRequest {
        namespace: "shop".into(),
        session_id: id.into(),
        changes: Some(pb::Changes { set_attributes, ..Default::default() }),
        return_session: true,
        ..Default::default()
    }
}

#[track_caller]
pub(crate) fn assert_rejected<T: std::fmt::Debug>(outcome: Result<T, Status>, code: Code, reason: &str) {
    let status = outcome.unwrap_err();
    let details = status.get_error_details();
    let actual = details.error_info().map_or("", |info| info.reason.as_str());
    assert_eq!((status.code(), actual), (code, reason), "{}", status.message());
}
