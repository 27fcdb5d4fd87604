//! The cluster that is measured.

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
/// How long to look for a cluster that may not run.
const LOOK_MAX: Duration = Duration::from_secs(2);

/// A running cluster, started here or before.
pub(crate) struct Bed {
    state: ClusterState,
    cluster: Option<LocalCluster>,
    /// Where the node that takes unary calls tells its metrics, if it was started here.
    operations: Option<String>,
    /// The port where that node takes Redis clients, likewise.
    redis_port: Option<u16>,
    /// Removed with it.
    _folder: Option<TempDir>,
}

impl Bed {
    /// A new cluster in a temporary folder.
    pub(crate) async fn temporary(args: &BenchArgs, regions: Vec<String>) -> Result<Self, CliError> {
        Self::with(args, regions, |_| ()).await
    }

    /// The same, whose nodes keep sessions as the settings say.
    pub(crate) async fn with_engine(
        args: &BenchArgs,
        regions: Vec<String>,
        engine: EngineSection,
    ) -> Result<Self, CliError> {
        Self::with(args, regions, |plan| plan.engine = engine).await
    }

    /// The same, whose nodes check grants and a limit, and keep an audit log.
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
        let base_port = free_base_port(3 * nodes)?;
        let mut plan = Plan::new(folder.path(), &shape(args, Some(regions)), Some(base_port))?;
        set(&mut plan);
        let port_after = |count| u16::try_from(count).ok().and_then(|count| base_port.checked_add(count));
        (plan.operations_port, plan.redis_port) = (port_after(nodes), port_after(2 * nodes));
        Self::start(plan, Some(folder)).await
    }

    /// The cluster of a folder; started if it does not run.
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

    /// Where it is.
    pub(crate) fn state(&self) -> &ClusterState {
        &self.state
    }

    /// The region that takes the load.
    pub(crate) fn region(&self) -> &str {
        self.state.regions.first().map(String::as_str).unwrap_or_default()
    }

    /// Whether there are others.
    pub(crate) fn other_region(&self) -> Option<&str> {
        self.state.regions.get(1).map(String::as_str)
    }

    /// The node that takes unary calls.
    pub(crate) fn node(&self) -> Result<&NodeEntry, CliError> {
        let mut nodes = self.state.nodes_of(self.region());
        nodes.next().ok_or_else(|| CliError::Failed("the cluster has no nodes".into()))
    }

    /// Where that node tells its metrics, if it is known.
    pub(crate) fn operations(&self) -> Option<&str> {
        self.operations.as_deref()
    }

    /// Where each node tells its metrics, if they were started here.
    pub(crate) fn all_operations(&self) -> Vec<String> {
        self.state.nodes.iter().filter_map(|node| self.cluster.as_ref()?.plan().operations(node)).collect()
    }

    /// The processes, to stop and start nodes.
    pub(crate) fn processes(&self) -> Result<&LocalCluster, CliError> {
        self.cluster
            .as_ref()
            .ok_or_else(|| CliError::Failed("the cluster was not started by the benchmark".into()))
    }

    /// Where that node takes Redis clients, if it is known.
    pub(crate) fn redis_port(&self) -> Option<u16> {
        self.redis_port
    }

    /// A client of one region.
    pub(crate) async fn client(&self, region: &str) -> Result<Client, CliError> {
        client(&self.state, Some(region), TIMEOUT).await
    }

    /// What all nodes, or those of one region, say about themselves.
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

    /// Whether all sessions have been removed, so that only the records of their users are left.
    pub(crate) async fn has_only_users(&self, client: &Client, users: usize) -> Result<bool, CliError> {
        // A cluster also keeps a few records for itself, such as the marker of the Redis key format.
        const OWN_RECORDS_MAX: u64 = 16;
        let records: u64 = self.statuses(client, None).await?.iter().map(|status| status.sessions).sum();
        Ok(records <= users as u64 + OWN_RECORDS_MAX)
    }

    /// CPU time of all nodes so far, in microseconds, as the operating system
    /// tells them; none if one does not say.
    pub(crate) async fn cpu_us(&self, client: &Client) -> Option<u64> {
        let statuses = self.statuses(client, None).await.ok()?;
        let times = statuses.iter().map(|status| Some(status.cpu_us_total).filter(|cpu_us| *cpu_us > 0));
        times.sum()
    }

    /// Memory of all node processes that is in RAM, in bytes, if they were started here.
    pub(crate) async fn process_bytes(&self) -> Option<u64> {
        self.counted(proc::resident_bytes).await
    }

    /// The sum of what the system counts for each node process, if they were started here.
    pub(crate) async fn counted(&self, count: fn(u32) -> Option<u64>) -> Option<u64> {
        let reports = self.cluster.as_ref()?.report().await;
        reports.iter().map(|node| count(node.pid?)).sum()
    }

    /// Bytes that all node processes have had written to the disk so far, if they were started here.
    pub(crate) async fn written_bytes(&self) -> Option<u64> {
        self.counted(proc::written_bytes).await
    }

    /// Stops the first node and starts it again with its data.
    pub(crate) async fn restart(&self) -> Result<(), CliError> {
        let Some(cluster) = &self.cluster else { return Ok(()) };
        let name = &self.node()?.name;
        cluster.restart(name).await?;
        cluster.wait_node(name).await
    }

    /// Stops what was started here.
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
