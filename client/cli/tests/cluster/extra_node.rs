//! Helpers that run an extra node next to a test cluster, and a test in which it joins a region that has
//! sessions.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::Instant;

use futures::stream::{self, StreamExt};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustix::process::Signal;
use sojourn_client::Client;
use sojourn_proto::session::v1::GetRequest;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::harness::{Cluster, WAIT_TIMEOUT, block_until};
use crate::identities;
use crate::signal::send_signal;

const SESSION_COUNT: usize = 3_000;
const EXTRA_NODE_ADDRESS: &str = "127.0.0.1:24350";

/// Writes a CA, a client certificate, and node certificates for `eu-1` to `eu-4`.
///
/// `sojourn up` would generate certificates only for the nodes that it starts, and none for the extra node.
pub(crate) fn write_cluster_certificates(tls: &Path) {
    std::fs::create_dir_all(tls).unwrap();
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    std::fs::write(tls.join("ca.pem"), params.self_signed(&key).unwrap().pem()).unwrap();
    let issuer = Issuer::new(params, key);
    let names = ["eu-1", "eu-2", "eu-3", "eu-4"].map(|name| (name, format!("sojourn://dev/node/eu/{name}")));
    for (name, uri) in names.into_iter().chain([("client", "sojourn://dev/client/client".to_owned())]) {
        identities::write_certificate(tls, name, &uri, |params, key| {
            params.signed_by(key, &issuer).unwrap().pem()
        });
    }
}

/// A node process that the test runs outside `sojourn up`. The process is killed on drop.
pub(crate) struct ExtraNode {
    process: Child,
    log: PathBuf,
}

impl ExtraNode {
    /// Starts the node `eu-4`, which listens on `address` and joins the cluster.
    pub(crate) fn start(cluster: &Cluster, address: &str) -> Self {
        Self::start_with(cluster, address, |config| config)
    }

    /// Starts the node `eu-4` after applying `edit` to its configuration.
    pub(crate) fn start_with(
        cluster: &Cluster,
        address: &str,
        edit: impl FnOnce(toml::Table) -> toml::Table,
    ) -> Self {
        let rename = |config: String| {
            let config = config.replace("eu-1.pem", "eu-4.pem").replace("eu-1.key", "eu-4.key");
            toml::to_string(&edit(toml::from_str(&config).unwrap())).unwrap()
        };
        Self::from_config_file(&identities::write_joining_node_config(cluster, "eu-4", address, rename))
    }

    /// Starts a node from the given configuration file, and logs its output next to that file.
    pub(crate) fn from_config_file(config: &Path) -> Self {
        let log = config.with_extension("log");
        let out = File::create(&log).unwrap();
        let errors = File::options().append(true).open(&log).unwrap();
        let process = identities::sojournd_command(config).stdout(out).stderr(errors).spawn().unwrap();
        Self { process, log }
    }

    /// Starts a stopped node of the cluster outside `sojourn up`, with each `(section, key, value)` in
    /// `settings` added to its configuration.
    pub(crate) fn take_over(cluster: &Cluster, name: &str, settings: &[(&str, &str, &str)]) -> Self {
        let original = std::fs::read_to_string(identities::config_file(cluster, name)).unwrap();
        let mut config: toml::Table = toml::from_str(&original).unwrap();
        for (section, key, value) in settings {
            config[*section].as_table_mut().unwrap().insert((*key).into(), (*value).into());
        }
        let file = cluster.data_dir.path().join(format!("{name}.toml"));
        std::fs::write(&file, toml::to_string(&config).unwrap()).unwrap();
        Self::from_config_file(&file)
    }

    /// Sends `SIGTERM` to the node.
    pub(crate) fn terminate(&self) {
        send_signal(self.process.id(), Signal::TERM);
    }

    /// Waits for the node to exit by itself, and returns its log.
    pub(crate) fn wait_for_exit(&mut self) -> String {
        block_until("the node exits", || self.process.try_wait().unwrap().is_some());
        std::fs::read_to_string(&self.log).unwrap()
    }
}

impl Drop for ExtraNode {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

async fn get_session(node: &SessionServiceClient<Channel>, id: &str) -> Result<(), Status> {
    let get = GetRequest { namespace: "shop".into(), session_id: id.into(), ..Default::default() };
    node.clone().get(get).await.map(drop)
}

/// Returns whether `eu-4` is a replica of at least one partition, and no rebalancing is in progress.
pub(crate) async fn is_extra_node_serving(client: &Client) -> bool {
    let Ok(layout) = client.layout().await else { return false };
    let newcomer = layout.nodes.iter().find(|node| node.name == "eu-4").map(|node| node.replica_id);
    let mut served = layout.partitions.iter().flat_map(|partition| &partition.replica_ids);
    layout.next_version == 0 && served.any(|id| Some(*id) == newcomer)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn joining_node_never_reports_existing_session_as_not_found() {
    let data = tempfile::tempdir().unwrap();
    write_cluster_certificates(&data.path().join("tls"));
    let cluster = Cluster::start_in(data, "eu", 3);
    let client = cluster.client("eu").await;
    let create = |_| async { client.create("shop").await.unwrap().id.reveal().to_owned() };
    let ids: Vec<String> = stream::iter(0..SESSION_COUNT).map(create).buffer_unordered(64).collect().await;

    let _newcomer = ExtraNode::start(&cluster, EXTRA_NODE_ADDRESS);
    let channel = cluster.channel_when_listening(EXTRA_NODE_ADDRESS).await;
    let node = SessionServiceClient::new(channel);
    let started = Instant::now();
    let mut passes_after = 0;
    while passes_after < 2 {
        assert!(started.elapsed() < WAIT_TIMEOUT, "timed out waiting for the new node to serve");
        // Another node can report the new layout before the new node has applied it and become ready.
        let probe = get_session(&node, &ids[0]).await.err().map(|status| status.code());
        assert_ne!(probe, Some(Code::NotFound));
        let serves = probe.is_none() && is_extra_node_serving(&client).await;
        let responses = stream::iter(&ids).map(|id| get_session(&node, id)).buffer_unordered(64);
        let rejected: Vec<Status> = responses.filter_map(|response| async { response.err() }).collect().await;
        let unknown = rejected.iter().filter(|status| status.code() == Code::NotFound).count();
        assert_eq!(unknown, 0, "of {SESSION_COUNT} sessions, the new node is missing {unknown}");
        // The node may reject requests only until it is active.
        assert!(!serves || rejected.is_empty(), "{:?}", rejected.first());
        passes_after += usize::from(serves);
    }
}
