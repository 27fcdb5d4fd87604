//! Starts, inspects and stops the local cluster that a benchmark measures.

use std::path::Path;
use std::time::Duration;

use sojourn_client::Client;
use sojourn_client::cluster_types::GetStatusResponse;
use sojourn_toolkit::args::shared::ClusterShape;
use sojourn_toolkit::cluster::{
    ClusterState, EngineSection, LocalCluster, NodeEntry, Plan, client, free_base_port,
};
use sojourn_toolkit::error::CliError;
use tempfile::TempDir;

use super::proc;
use crate::args::BenchArgs;

const TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for checking whether an existing cluster is already running.
const LOOK_MAX: Duration = Duration::from_secs(2);

/// The cluster that a benchmark measures. Either the benchmark started it, or it was already running.
pub(crate) struct Bed {
    state: ClusterState,
    /// The node processes. `None` if the cluster was already running.
    cluster: Option<LocalCluster>,
    /// The address of the first node's operations port, which serves metrics. Set only for temporary
    /// clusters.
    operations: Option<String>,
    /// The first node's Redis port. Set only for temporary clusters.
    redis_port: Option<u16>,
    /// The data directory of a temporary cluster, which is deleted on drop.
    _folder: Option<TempDir>,
}

impl Bed {
    /// Starts a new cluster in a temporary directory.
    pub(crate) async fn temporary(args: &BenchArgs, regions: Vec<String>) -> Result<Self, CliError> {
        Self::with(args, regions, |_| ()).await
    }

    /// Starts a temporary cluster whose nodes use the given storage engine settings.
    pub(crate) async fn with_engine(
        args: &BenchArgs,
        regions: Vec<String>,
        engine: EngineSection,
    ) -> Result<Self, CliError> {
        Self::with(args, regions, |plan| plan.engine = engine).await
    }

    /// Starts a temporary cluster with access control, a rate limit and the audit log enabled.
    pub(crate) async fn guarded(args: &BenchArgs, regions: Vec<String>) -> Result<Self, CliError> {
        Self::with(args, regions, |plan| plan.is_guarded = true).await
    }

    async fn with(
        args: &BenchArgs,
        regions: Vec<String>,
        set: impl FnOnce(&mut Plan),
    ) -> Result<Self, CliError> {
        let folder = tempfile::Builder::new()
            .prefix("sojourn-bench-")
            .tempdir()
            .map_err(|error| CliError::io("cannot create a temporary directory", error))?;
        let nodes = regions.len() * usize::from(args.nodes);
        // Each node needs three ports: gRPC, operations and Redis.
        let base_port = free_base_port(3 * nodes)?;
        let mut plan = Plan::new(folder.path(), &shape(args, Some(regions)), Some(base_port))?;
        set(&mut plan);
        let port_after = |count| u16::try_from(count).ok().and_then(|count| base_port.checked_add(count));
        (plan.operations_port, plan.redis_port) = (port_after(nodes), port_after(2 * nodes));
        Self::start(plan, Some(folder)).await
    }

    /// Connects to the cluster in `dir`. Creates or starts the cluster first if necessary.
    pub(crate) async fn of_folder(args: &BenchArgs, dir: &Path) -> Result<Self, CliError> {
        if let Some(state) = ClusterState::find(dir)? {
            if client(&state, None, LOOK_MAX).await.is_ok() {
                return Ok(Self { state, cluster: None, operations: None, redis_port: None, _folder: None });
            }
            return Self::start(Plan::new(dir, &shape(args, None), None)?, None).await;
        }
        let regions = args.regions.clone().unwrap_or_else(|| super::LOAD_REGIONS.map(String::from).to_vec());
        Self::start(Plan::new(dir, &shape(args, Some(regions)), None)?, None).await
    }

    async fn start(plan: Plan, folder: Option<TempDir>) -> Result<Self, CliError> {
        let state = plan.state.clone();
        let operations = state.nodes.first().and_then(|node| plan.operations(node));
        let redis_port = plan.redis_port;
        let cluster = LocalCluster::start(plan).await?;
        cluster.wait_ready(|_| ()).await?;
        Ok(Self { state, cluster: Some(cluster), operations, redis_port, _folder: folder })
    }

    /// Returns the cluster's regions, node addresses and certificate paths.
    pub(crate) fn state(&self) -> &ClusterState {
        &self.state
    }

    /// Returns the first region, which receives the benchmark's requests.
    pub(crate) fn region(&self) -> &str {
        self.state.regions.first().map(String::as_str).unwrap_or_default()
    }

    /// Returns the second region, or `None` for a single-region cluster.
    pub(crate) fn other_region(&self) -> Option<&str> {
        self.state.regions.get(1).map(String::as_str)
    }

    /// Returns the first node of the first region, which receives the unary gRPC requests.
    pub(crate) fn node(&self) -> Result<&NodeEntry, CliError> {
        let mut nodes = self.state.nodes_of(self.region());
        nodes.next().ok_or_else(|| CliError::Failed("the cluster has no nodes".into()))
    }

    /// Returns the address at which the first node serves metrics, or `None` unless the cluster is temporary.
    pub(crate) fn operations(&self) -> Option<&str> {
        self.operations.as_deref()
    }

    /// Returns the metrics address of every node. The list is empty unless the cluster is temporary.
    pub(crate) fn all_operations(&self) -> Vec<String> {
        self.state.nodes.iter().filter_map(|node| self.cluster.as_ref()?.plan().operations(node)).collect()
    }

    /// Returns the handle for stopping and starting nodes. Fails if the benchmark did not start the cluster.
    pub(crate) fn processes(&self) -> Result<&LocalCluster, CliError> {
        self.cluster
            .as_ref()
            .ok_or_else(|| CliError::Failed("the cluster was not started by the benchmark".into()))
    }

    /// Returns the first node's Redis port, or `None` unless the cluster is temporary.
    pub(crate) fn redis_port(&self) -> Option<u16> {
        self.redis_port
    }

    /// Connects a client to `region`.
    pub(crate) async fn client(&self, region: &str) -> Result<Client, CliError> {
        client(&self.state, Some(region), TIMEOUT).await
    }

    /// Fetches the status of every node in `region`, or of all nodes if `region` is `None`.
    pub(crate) async fn statuses(
        &self,
        client: &Client,
        region: Option<&str>,
    ) -> Result<Vec<GetStatusResponse>, CliError> {
        let mut statuses = Vec::new();
        for node in self.state.nodes.iter().filter(|node| region.is_none_or(|region| node.region == region)) {
            statuses.push(client.status(&node.address, false).await?);
        }
        Ok(statuses)
    }

    /// Returns whether all sessions have been deleted, leaving only the principal records of the given number
    /// of users.
    pub(crate) async fn has_only_users(&self, client: &Client, users: usize) -> Result<bool, CliError> {
        // A cluster also keeps a few records for itself, such as the marker of the Redis key format.
        const OWN_RECORDS_MAX: u64 = 16;
        let records: u64 = self.statuses(client, None).await?.iter().map(|status| status.sessions).sum();
        Ok(records <= users as u64 + OWN_RECORDS_MAX)
    }

    /// Returns the total CPU time that all nodes have used, in microseconds, or `None` if any node does not
    /// report its CPU time.
    pub(crate) async fn cpu_us(&self, client: &Client) -> Option<u64> {
        let statuses = self.statuses(client, None).await.ok()?;
        let times = statuses.iter().map(|status| Some(status.cpu_us_total).filter(|cpu_us| *cpu_us > 0));
        times.sum()
    }

    /// Returns the total resident memory (RSS) of all node processes in bytes, or `None` if the benchmark did
    /// not start them.
    pub(crate) async fn process_bytes(&self) -> Option<u64> {
        self.counted(proc::resident_bytes).await
    }

    /// Calls `read_stat` with the process ID of each node and sums the results. Returns `None` if the
    /// benchmark did not start the nodes, or if any value is unavailable.
    pub(crate) async fn counted(&self, count: fn(u32) -> Option<u64>) -> Option<u64> {
        let reports = self.cluster.as_ref()?.report().await;
        reports.iter().map(|node| count(node.pid?)).sum()
    }

    /// Returns the total bytes that all node processes have written to disk, or `None` if the benchmark did
    /// not start them.
    pub(crate) async fn written_bytes(&self) -> Option<u64> {
        self.counted(proc::written_bytes).await
    }

    /// Restarts the first node with its existing data and waits until it is ready. Does nothing if the
    /// benchmark did not start the cluster.
    pub(crate) async fn restart(&self) -> Result<(), CliError> {
        let Some(cluster) = &self.cluster else { return Ok(()) };
        let name = &self.node()?.name;
        cluster.restart(name).await?;
        cluster.wait_node(name).await
    }

    /// Stops the cluster if the benchmark started it.
    pub(crate) async fn stop(self) -> Result<(), CliError> {
        match &self.cluster {
            Some(cluster) => cluster.stop().await,
            None => Ok(()),
        }
    }
}

fn shape(args: &BenchArgs, regions: Option<Vec<String>>) -> ClusterShape {
    let nodes = regions.is_some().then_some(args.nodes);
    ClusterShape { regions, nodes, wan: args.wan, wan_jitter: Duration::ZERO, wan_bandwidth: None }
}
