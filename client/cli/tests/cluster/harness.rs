//! The test harness, which runs local clusters with `sojourn up`.

use std::future::Future;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use sojourn_client::{Client, ClientConfig, TlsConfig};
use sojourn_toolkit::cluster::NodeProcessReport;
use tokio::net::TcpSocket;
use tonic::transport::Channel;

use crate::raw_grpc;
use crate::signal::send_signal;

/// How long a test waits for a condition before it fails.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Settings for tests that export many times, because an export makes one request per partition.
pub(crate) const FEW_PARTITIONS: &str = "[membership]\npartition_count = 8\n";

/// Settings for tests that expect a partial result. With a longer timeout at the client, the node gives up well
/// before it. Otherwise the response has 150 ms to arrive, which a busy machine can miss.
pub(crate) const SHORT_NODE_TIMEOUT: &str =
    "[api]\ncall_timeout_default_ms = 2000\ncall_timeout_max_ms = 2000\n";

/// The bounds of the pause between polls. Polling without a pause would take a core away from the nodes.
const POLL_PAUSE_MIN: Duration = Duration::from_millis(1);
const POLL_PAUSE_MAX: Duration = Duration::from_millis(100);

/// The number of trailing lines of each node's log that a failed test prints.
const LOG_TAIL_LINES: usize = 60;

/// The maximum number of nodes in a test cluster, and thus the number of ports that each cluster reserves.
const NODES_MAX: u16 = 10;

/// The first port of the next test cluster.
///
/// The range lies below the system's ephemeral ports. It lies above the ports that commands such as `sojourn
/// bench` pick for their own clusters, which other tests start concurrently.
static NEXT_BASE_PORT: AtomicU16 = AtomicU16::new(30_100);

/// A local cluster of real node processes, which is stopped when dropped.
pub(crate) struct Cluster {
    pub(crate) data_dir: tempfile::TempDir,
    /// The contents of the `cluster.json` file that `sojourn up` writes.
    pub(crate) state: serde_json::Value,
    /// The `sojourn up` process.
    supervisor: Child,
}

impl Cluster {
    /// Starts `nodes` nodes in each of `regions` and waits until all are ready and connected.
    pub(crate) fn start(regions: &str, nodes: u16) -> Self {
        Self::start_in(tempfile::tempdir().unwrap(), regions, nodes)
    }

    /// Starts a cluster in the given data directory, which may already contain certificates.
    pub(crate) fn start_in(data: tempfile::TempDir, regions: &str, nodes: u16) -> Self {
        Self::start_with_options(data, regions, nodes, &["--wan", "0ms"])
    }

    /// Starts a cluster with an emulated one-way latency between regions, such as `40ms`.
    pub(crate) fn start_with_latency(regions: &str, nodes: u16, latency: &str) -> Self {
        Self::start_with_options(tempfile::tempdir().unwrap(), regions, nodes, &["--wan", latency])
    }

    /// Starts a cluster whose nodes have the TOML text `extra_config` merged into their configuration.
    pub(crate) fn start_with_config(regions: &str, nodes: u16, extra_config: &str) -> Self {
        let data_dir = tempfile::tempdir().unwrap();
        let file = data_dir.path().join("extra.toml");
        std::fs::write(&file, extra_config).unwrap();
        Self::start_with_options(
            data_dir,
            regions,
            nodes,
            &["--wan", "0ms", "--extra-config", file.to_str().unwrap()],
        )
    }

    /// Starts a cluster with further `options` for `sojourn up`.
    pub(crate) fn start_with_options(
        data_dir: tempfile::TempDir,
        regions: &str,
        nodes: u16,
        options: &[&str],
    ) -> Self {
        let nodes = nodes.to_string();
        let base_port = NEXT_BASE_PORT.fetch_add(NODES_MAX, Ordering::Relaxed).to_string();
        let arguments =
            [&["--regions", regions, "--nodes", &nodes, "--base-port", &base_port], options].concat();
        let supervisor = spawn_supervisor(data_dir.path(), &arguments);
        let mut cluster = Self { data_dir, state: serde_json::Value::Null, supervisor };
        cluster.await_ready();
        cluster
    }

    /// Gracefully stops all processes, and starts them again with the same data.
    pub(crate) fn restart(&mut self) {
        self.stop();
        self.supervisor = spawn_supervisor(self.data_dir.path(), &[]);
        self.await_ready();
    }

    /// Kills `sojourn up` without a graceful shutdown, as closing its terminal would.
    pub(crate) fn kill_supervisor(&mut self) {
        self.supervisor.kill().unwrap();
        self.supervisor.wait().unwrap();
    }

    /// Gracefully stops `sojourn up` and all of its nodes.
    pub(crate) fn stop(&mut self) {
        // Do not signal a process that has exited, because its PID may have been reused.
        if matches!(self.supervisor.try_wait(), Ok(Some(_))) {
            return;
        }
        send_signal(self.supervisor.id(), Signal::TERM);
        let _ = self.supervisor.wait();
    }

    /// Prints the last lines of each node's log before the data directory is deleted.
    ///
    /// This writes to stderr directly. The test runner would capture `eprintln!` output for its summary,
    /// where the logs would bury the cause of the failure.
    pub(crate) fn print_logs(&self) {
        for entry in std::fs::read_dir(self.data_dir.path().join("logs")).into_iter().flatten().flatten() {
            let log = std::fs::read_to_string(entry.path()).unwrap_or_default();
            let first = log.lines().count().saturating_sub(LOG_TAIL_LINES);
            let lines: String = log.split_inclusive('\n').skip(first).collect();
            let _ = write!(std::io::stderr(), "== {}\n{lines}", entry.file_name().to_string_lossy());
        }
    }

    fn await_ready(&mut self) {
        let started = Instant::now();
        loop {
            if let Some(status) = self.supervisor.try_wait().unwrap() {
                panic!("`sojourn up` exited with {status}");
            }
            if let Some(state) = self.ready_state() {
                self.state = state;
                return;
            }
            assert!(
                started.elapsed() < WAIT_TIMEOUT,
                "the cluster is not ready: {}",
                self.cli_output(&["status"])
            );
            std::thread::sleep(poll_pause(started));
        }
    }

    fn ready_state(&self) -> Option<serde_json::Value> {
        // Wait until `sojourn up` itself has seen all nodes ready. It aborts if a test kills a node before
        // then.
        if !std::fs::read_to_string(self.data_dir.path().join("up.log")).ok()?.contains("The cluster is up") {
            return None;
        }
        let state: serde_json::Value =
            serde_json::from_str(&std::fs::read_to_string(self.data_dir.path().join("cluster.json")).ok()?)
                .ok()?;
        let status: serde_json::Value = serde_json::from_slice(&self.cli(&["status"]).stdout).ok()?;
        let nodes = status["nodes"].as_array()?;
        // A node reports ready before all of its links are open.
        let is_linked = |node: &serde_json::Value| {
            let peers = node["peers"].as_array().into_iter().flatten();
            peers.filter(|peer| peer["connected"] == true).count() == nodes.len() - 1
        };
        let all_ready = nodes.len() == state["nodes"].as_array()?.len()
            && nodes.iter().all(|n| n["ready"] == true && is_linked(n));
        all_ready.then_some(state)
    }

    /// Runs the CLI against this cluster with JSON output.
    pub(crate) fn cli(&self, arguments: &[&str]) -> Output {
        self.cli_with_format(arguments, "json")
    }

    /// Runs the CLI with human-readable output, and returns its stdout followed by its stderr.
    pub(crate) fn cli_human_output(&self, arguments: &[&str]) -> String {
        let output = self.cli_with_format(arguments, "human");
        [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap()).concat()
    }

    fn cli_with_format(&self, arguments: &[&str], format: &str) -> Output {
        Command::new(env!("CARGO_BIN_EXE_sojourn"))
            .args(arguments)
            .args(["--output", format, "--data"])
            .arg(self.data_dir.path())
            .output()
            .unwrap()
    }

    /// Runs the CLI with JSON output, and returns its stdout followed by its stderr.
    pub(crate) fn cli_output(&self, arguments: &[&str]) -> String {
        let output = self.cli(arguments);
        format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
    }

    /// Runs the CLI and asserts that it succeeds.
    pub(crate) fn cli_ok(&self, arguments: &[&str]) {
        let output = self.cli(arguments);
        assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    }

    pub(crate) fn node_pid(&self, name: &str) -> u32 {
        let nodes: Vec<NodeProcessReport> =
            serde_json::from_slice(&self.cli(&["node", "list"]).stdout).unwrap();
        nodes.iter().find(|node| node.name == name).unwrap().pid.unwrap()
    }

    /// Creates a network partition between `region` and all other regions.
    pub(crate) fn isolate(&self, region: &str) {
        self.cli_ok(&["link", "isolate", region]);
    }

    /// Heals all network partitions.
    pub(crate) fn heal(&self) {
        self.cli_ok(&["link", "heal", "--all"]);
    }

    /// Returns whether the replicas of every partition have identical state.
    pub(crate) fn digests_agree(&self) -> bool {
        self.cli(&["status", "--digests"]).status.success()
    }

    pub(crate) fn tls_dir(&self) -> PathBuf {
        self.data_dir.path().join("tls")
    }

    pub(crate) fn cluster_id(&self) -> String {
        self.state["cluster_id"].as_str().unwrap().to_owned()
    }

    pub(crate) fn addresses(&self, region: &str) -> Vec<String> {
        let nodes = self.state["nodes"].as_array().unwrap();
        let region_nodes = nodes.iter().filter(|node| node["region"] == region);
        region_nodes.map(|node| node["address"].as_str().unwrap().to_owned()).collect()
    }

    pub(crate) fn tls_config(&self) -> TlsConfig {
        let file = |key: &str| PathBuf::from(self.state[key].as_str().unwrap());
        TlsConfig::from_files(&file("ca_file"), &file("cert_file"), &file("key_file")).unwrap()
    }

    /// Opens a raw gRPC channel to the first node of `region`. Unlike a client, the channel never fails over.
    pub(crate) async fn channel(&self, region: &str) -> Channel {
        raw_grpc::connect_channel(&self.addresses(region)[0], &self.tls_dir(), "client").await.unwrap()
    }

    /// Opens a raw gRPC channel as soon as a starting node accepts it, which is before the node is ready.
    pub(crate) async fn channel_when_listening(&self, address: &str) -> Channel {
        let started = Instant::now();
        loop {
            if let Ok(channel) = raw_grpc::connect_channel(address, &self.tls_dir(), "client").await {
                return channel;
            }
            assert_in_time(started, address);
            tokio::time::sleep(POLL_PAUSE_MIN).await;
        }
    }

    /// Connects a client whose local region is `region`.
    pub(crate) async fn client(&self, region: &str) -> Client {
        Client::connect(self.client_config(region)).await.unwrap()
    }

    /// Connects a client that can reach only `region`, for tests that assert what one region sees. Any other
    /// client sends a request to a second region as soon as a busy machine stalls its node.
    pub(crate) async fn pinned_client(&self, region: &str) -> Client {
        Client::connect(self.pin_to_region(self.client_config(region))).await.unwrap()
    }

    pub(crate) fn pin_to_region(&self, mut config: ClientConfig) -> ClientConfig {
        // A socket that is bound but not listening rejects connections, and keeps its port from being reused.
        static CLOSED_PORT: LazyLock<TcpSocket> = LazyLock::new(|| {
            let socket = TcpSocket::new_v4().unwrap();
            socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
            socket
        });
        for node in self.state["nodes"].as_array().unwrap() {
            if node["region"].as_str() != config.region.as_deref() {
                let closed = CLOSED_PORT.local_addr().unwrap().to_string();
                config = config.address_override(node["address"].as_str().unwrap().to_owned(), closed);
            }
        }
        config
    }

    /// Returns a configuration with timeouts that a debug build meets on a busy machine.
    pub(crate) fn client_config(&self, region: &str) -> ClientConfig {
        let mut config =
            self.default_client_config(region).request_timeout_ms(20_000).attempt_timeout_ms(5_000);
        config.connect_timeout_ms = 10_000;
        config
    }

    pub(crate) fn default_client_config(&self, region: &str) -> ClientConfig {
        ClientConfig::new(self.addresses(region), self.cluster_id(), self.tls_config()).region(region)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.stop();
        if std::thread::panicking() {
            self.print_logs();
        }
    }
}

fn spawn_supervisor(data: &Path, arguments: &[&str]) -> Child {
    Command::new(env!("CARGO_BIN_EXE_sojourn"))
        .arg("up")
        .args(arguments)
        .arg("--data")
        .arg(data)
        .stdin(Stdio::null())
        .stdout(std::fs::File::create(data.join("up.log")).unwrap())
        .stderr(Stdio::inherit())
        .spawn()
        .unwrap()
}

/// Returns how long to pause before the next poll of a wait that began at `started`.
pub(crate) fn poll_pause(started: Instant) -> Duration {
    (started.elapsed() / 10).clamp(POLL_PAUSE_MIN, POLL_PAUSE_MAX)
}

fn assert_in_time(started: Instant, description: &str) {
    assert!(started.elapsed() < WAIT_TIMEOUT, "timed out after {WAIT_TIMEOUT:?} waiting for: {description}");
}

/// Polls until `condition` is true. Panics with `description` after `WAIT_TIMEOUT`.
pub(crate) async fn eventually<F: Future<Output = bool>>(
    description: &str,
    mut condition: impl FnMut() -> F,
) {
    let started = Instant::now();
    while !condition().await {
        assert_in_time(started, description);
        tokio::time::sleep(poll_pause(started)).await;
    }
}

/// Like [`eventually`], for a condition that also asserts that a brief wrong state never appears.
pub(crate) async fn poll_rapidly<F: Future<Output = bool>>(
    description: &str,
    mut condition: impl FnMut() -> F,
) {
    let started = Instant::now();
    while !condition().await {
        assert_in_time(started, description);
        tokio::time::sleep(POLL_PAUSE_MIN).await;
    }
}

/// Like [`eventually`], but blocks the thread.
pub(crate) fn block_until(description: &str, mut condition: impl FnMut() -> bool) {
    let started = Instant::now();
    while !condition() {
        assert_in_time(started, description);
        std::thread::sleep(poll_pause(started));
    }
}

/// Waits until each node in `addresses` is connected to all of its peers.
///
/// A node reports ready before that. Until then, a request that needs other replicas may fail, because the
/// node does not wait for a disconnected replica.
pub(crate) async fn await_peer_connections(client: &Client, addresses: &[String]) {
    for address in addresses {
        eventually("the nodes are connected", || async {
            let status = client.status(address, false).await;
            status.is_ok_and(|it| !it.peers.is_empty() && it.peers.iter().all(|peer| peer.connected))
        })
        .await;
    }
}
