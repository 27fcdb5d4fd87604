//! Starts, inspects and stops the local cluster that a benchmark measures.

use std::path::Path;
use std::time::Duration;

use sojourn_client::Client;
use sojourn_client::cluster_types::GetStatusResponse;
use sojourn_toolkit::args::shared::ClusterTopologyArgs;
use sojourn_toolkit::cluster::{
    ClusterState, EngineSection, LocalCluster, LocalClusterSpec, NodeEntry, connect_to_region,
    find_free_base_port,
};
use sojourn_toolkit::error::CliError;
use tempfile::TempDir;

use super::{procfs, tls};
use crate::args::BenchArgs;
use crate::resp::Endpoint;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for checking whether an existing cluster is already running.
const RUNNING_CLUSTER_PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The cluster that a benchmark measures. Either the benchmark started it, or it was already running.
pub(crate) struct BenchCluster {
    state: ClusterState,
    /// The handle to the node processes that the benchmark started. `None` if the cluster was already
    /// running.
    owned_node_processes: Option<LocalCluster>,
    /// The address at which the first node serves Prometheus metrics. `None` unless the benchmark created the
    /// cluster in a temporary directory.
    metrics_address: Option<String>,
    /// The first node's Redis port. `None` unless the benchmark created the cluster in a temporary directory.
    redis_port: Option<u16>,
    /// The data directory of a temporary cluster, which is deleted on drop.
    _temp_dir: Option<TempDir>,
}

impl BenchCluster {
    /// Starts a new cluster in a temporary directory.
    pub(crate) async fn start_temporary(args: &BenchArgs, regions: Vec<String>) -> Result<Self, CliError> {
        Self::start_with_custom_spec(args, regions, |_| ()).await
    }

    /// Starts a temporary cluster whose nodes use the given storage engine settings.
    pub(crate) async fn start_with_engine_config(
        args: &BenchArgs,
        regions: Vec<String>,
        engine: EngineSection,
    ) -> Result<Self, CliError> {
        Self::start_with_custom_spec(args, regions, |plan| plan.engine_config = engine).await
    }

    /// Starts a temporary cluster with access control, a rate limit and the audit log enabled.
    pub(crate) async fn start_with_access_control(
        args: &BenchArgs,
        regions: Vec<String>,
    ) -> Result<Self, CliError> {
        Self::start_with_custom_spec(args, regions, |plan| plan.has_access_control = true).await
    }

    /// Starts a temporary region of `nodes` nodes, which size their caches as they do in production.
    pub(crate) async fn start_region(
        args: &BenchArgs,
        nodes: u16,
        customize: impl FnOnce(&mut LocalClusterSpec),
    ) -> Result<Self, CliError> {
        let regions = super::DEFAULT_SINGLE_REGION.map(String::from).to_vec();
        Self::start_with_custom_spec(&BenchArgs { nodes, ..args.clone() }, regions, |plan| {
            plan.engine_config.cache_bytes_max = 0;
            customize(plan);
        })
        .await
    }

    /// Starts a temporary region of `nodes` nodes that never evict a session, as memory comparisons require.
    pub(crate) async fn start_with_unlimited_cache(args: &BenchArgs, nodes: u16) -> Result<Self, CliError> {
        Self::start_region(args, nodes, |plan| plan.engine_config.cache_bytes_max = 1 << 40).await
    }

    /// Starts a temporary cluster after `customize` has changed its specification.
    pub(crate) async fn start_with_custom_spec(
        args: &BenchArgs,
        regions: Vec<String>,
        customize: impl FnOnce(&mut LocalClusterSpec),
    ) -> Result<Self, CliError> {
        let temp_dir = tempfile::Builder::new()
            .prefix("sojourn-bench-")
            .tempdir()
            .map_err(|error| CliError::from_io_error("cannot create a temporary directory", error))?;
        let nodes = regions.len() * usize::from(args.nodes);
        // Each node needs three ports: gRPC, operations and Redis.
        let base_port = find_free_base_port(3 * nodes)?;
        let mut plan = LocalClusterSpec::new(
            temp_dir.path(),
            &cluster_shape_from_args(args, Some(regions)),
            Some(base_port),
        )?;
        customize(&mut plan);
        let port_after = |count| u16::try_from(count).ok().and_then(|count| base_port.checked_add(count));
        (plan.http_base_port, plan.redis_base_port) = (port_after(nodes), port_after(2 * nodes));
        Self::start(plan, Some(temp_dir)).await
    }

    /// Connects to the cluster in `dir`. Creates or starts the cluster first if necessary.
    pub(crate) async fn open_or_start(args: &BenchArgs, dir: &Path) -> Result<Self, CliError> {
        if let Some(state) = ClusterState::read_if_exists(dir)? {
            if connect_to_region(&state, None, RUNNING_CLUSTER_PROBE_TIMEOUT).await.is_ok() {
                return Ok(Self {
                    state,
                    owned_node_processes: None,
                    metrics_address: None,
                    redis_port: None,
                    _temp_dir: None,
                });
            }
            return Self::start(
                LocalClusterSpec::new(dir, &cluster_shape_from_args(args, None), None)?,
                None,
            )
            .await;
        }
        let regions =
            args.regions.clone().unwrap_or_else(|| super::DEFAULT_SINGLE_REGION.map(String::from).to_vec());
        Self::start(LocalClusterSpec::new(dir, &cluster_shape_from_args(args, Some(regions)), None)?, None)
            .await
    }

    async fn start(plan: LocalClusterSpec, temp_dir: Option<TempDir>) -> Result<Self, CliError> {
        let state = plan.cluster_state.clone();
        let metrics_address = state.nodes.first().and_then(|node| plan.http_address(node));
        let redis_port = plan.redis_base_port;
        let cluster = LocalCluster::start(plan).await?;
        cluster.wait_until_ready(|_| ()).await?;
        Ok(Self {
            state,
            owned_node_processes: Some(cluster),
            metrics_address,
            redis_port,
            _temp_dir: temp_dir,
        })
    }

    /// Returns the cluster's regions, node addresses and certificate paths.
    pub(crate) fn state(&self) -> &ClusterState {
        &self.state
    }

    /// Returns the first region, which receives the benchmark's requests.
    pub(crate) fn first_region(&self) -> &str {
        self.state.regions.first().map(String::as_str).unwrap_or_default()
    }

    /// Returns the second region, or `None` for a single-region cluster.
    pub(crate) fn second_region(&self) -> Option<&str> {
        self.state.regions.get(1).map(String::as_str)
    }

    /// Returns the first node of the first region. Benchmarks that bypass the client library send their gRPC
    /// requests to this node.
    pub(crate) fn first_node(&self) -> Result<&NodeEntry, CliError> {
        let mut nodes = self.state.nodes_in_region(self.first_region());
        nodes.next().ok_or_else(|| CliError::Other("the cluster has no nodes".into()))
    }

    /// Returns the address at which the first node serves Prometheus metrics. Returns `None` unless the
    /// benchmark created the cluster in a temporary directory.
    pub(crate) fn metrics_address(&self) -> Option<&str> {
        self.metrics_address.as_deref()
    }

    /// Returns the Prometheus metrics address of every node. The list is empty unless the benchmark created
    /// the cluster in a temporary directory.
    pub(crate) fn all_metrics_addresses(&self) -> Vec<String> {
        self.state
            .nodes
            .iter()
            .filter_map(|node| self.owned_node_processes.as_ref()?.spec().http_address(node))
            .collect()
    }

    /// Returns the handle for stopping and starting nodes. Fails if the benchmark did not start the cluster.
    pub(crate) fn local_cluster(&self) -> Result<&LocalCluster, CliError> {
        self.owned_node_processes
            .as_ref()
            .ok_or_else(|| CliError::Other("the cluster was not started by the benchmark".into()))
    }

    /// Returns the first node's Redis port. Returns `None` unless the benchmark created the cluster in a
    /// temporary directory.
    pub(crate) fn redis_port(&self) -> Option<u16> {
        self.redis_port
    }

    /// Returns the Redis port of every node. Fails unless the benchmark created the cluster in a temporary
    /// directory.
    pub(crate) fn redis_endpoints(&self) -> Result<Vec<Endpoint>, CliError> {
        let spec = self.local_cluster()?.spec();
        let tls = spec.redis_uses_tls.then(|| tls::redis_connector(&self.state)).transpose()?;
        let endpoint =
            |node| Some(Endpoint { address: spec.redis_address(node)?.parse().ok()?, tls: tls.clone() });
        let endpoints: Option<_> = self.state.nodes.iter().map(endpoint).collect();
        endpoints.ok_or_else(|| CliError::Other("the cluster has no Redis ports".into()))
    }

    /// Connects a client to `region`.
    pub(crate) async fn connect_client(&self, region: &str) -> Result<Client, CliError> {
        connect_to_region(&self.state, Some(region), REQUEST_TIMEOUT).await
    }

    /// Fetches the status of every node in `region`, or of all nodes if `region` is `None`.
    pub(crate) async fn fetch_node_statuses(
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

    /// Returns true once the nodes have deleted all sessions. Each logged-in user leaves behind one record
    /// that is not a session, so the check allows `user_count` such records to remain.
    pub(crate) async fn are_all_sessions_deleted(
        &self,
        client: &Client,
        user_count: usize,
    ) -> Result<bool, CliError> {
        // A cluster also keeps a few records for itself, such as the marker of the Redis key format.
        const CLUSTER_METADATA_RECORDS_MAX: u64 = 16;
        let records: u64 =
            self.fetch_node_statuses(client, None).await?.iter().map(|status| status.sessions).sum();
        Ok(records <= user_count as u64 + CLUSTER_METADATA_RECORDS_MAX)
    }

    /// Returns the total CPU time that all nodes have used, in microseconds, or `None` if any node does not
    /// report its CPU time.
    pub(crate) async fn total_cpu_us(&self, client: &Client) -> Option<u64> {
        let statuses = self.fetch_node_statuses(client, None).await.ok()?;
        let times = statuses.iter().map(|status| Some(status.cpu_us_total).filter(|cpu_us| *cpu_us > 0));
        times.sum()
    }

    /// Returns the total resident memory (RSS) of all node processes in bytes, or `None` if the benchmark did
    /// not start them.
    pub(crate) async fn total_resident_bytes(&self) -> Option<u64> {
        self.sum_procfs_stat_over_nodes(procfs::resident_memory_bytes).await
    }

    /// Calls `read_stat` with the process ID of each node and sums the results. Returns `None` if the
    /// benchmark did not start the nodes, or if any value is unavailable.
    pub(crate) async fn sum_procfs_stat_over_nodes(&self, read_stat: fn(u32) -> Option<u64>) -> Option<u64> {
        let reports = self.owned_node_processes.as_ref()?.list_node_processes().await;
        reports.iter().map(|node| read_stat(node.pid?)).sum()
    }

    /// Returns the total bytes that all node processes have written to disk, or `None` if the benchmark did
    /// not start them.
    pub(crate) async fn total_disk_written_bytes(&self) -> Option<u64> {
        self.sum_procfs_stat_over_nodes(procfs::disk_written_bytes).await
    }

    /// Restarts the first node with its existing data and waits until it is ready. Does nothing if the
    /// benchmark did not start the cluster.
    pub(crate) async fn restart_first_node(&self) -> Result<(), CliError> {
        let Some(cluster) = &self.owned_node_processes else { return Ok(()) };
        let name = &self.first_node()?.name;
        cluster.restart_node(name).await?;
        cluster.wait_until_node_ready(name).await
    }

    /// Stops the cluster if the benchmark started it.
    pub(crate) async fn stop(self) -> Result<(), CliError> {
        match &self.owned_node_processes {
            Some(cluster) => cluster.stop().await,
            None => Ok(()),
        }
    }
}

fn cluster_shape_from_args(args: &BenchArgs, regions: Option<Vec<String>>) -> ClusterTopologyArgs {
    let nodes = regions.is_some().then_some(args.nodes);
    ClusterTopologyArgs { regions, nodes, wan: args.wan, wan_jitter: Duration::ZERO, wan_bandwidth: None }
}
