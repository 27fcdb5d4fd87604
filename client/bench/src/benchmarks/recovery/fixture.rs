//! The fixture for the recovery benchmarks: a single-region cluster with sessions, whose last node can be
//! stopped and restarted.

use std::sync::Arc;
use std::time::Duration;

use sojourn_client::{Client, Durability, SessionId};
use sojourn_toolkit::cluster::{EngineSection, NodeEntry};
use sojourn_toolkit::error::CliError;

use crate::DEFAULT_SINGLE_REGION;
use crate::args::{BenchArgs, RequestMix};
use crate::bench_cluster::BenchCluster;
use crate::benchmarks::idle::procfs_unavailable_error;
use crate::sessions::{self, SessionAuthentication, SessionShape};
use crate::targets::{BenchmarkRequestSettings, ClientLibraryWorkloadTarget};
use crate::workload::{Workload, WorkloadMeasurement, ZipfDistribution};

/// The number of concurrent workers in a write burst, which is enough to saturate the nodes.
const WRITE_BURST_CONCURRENCY: u32 = 640;
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(600);

/// The shared setup of the recovery benchmarks: a single-region cluster that is preloaded with sessions. The
/// benchmarks stop and restart its last node.
pub(super) struct RecoveryFixture {
    pub(super) cluster: BenchCluster,
    pub(super) client: Client,
    pub(super) session_shape: SessionShape,
    pub(super) session_ids: Arc<[SessionId]>,
}

impl RecoveryFixture {
    pub(super) async fn start(
        args: &BenchArgs,
        nodes: u16,
        sessions: usize,
        engine: EngineSection,
    ) -> Result<Self, CliError> {
        let regions = DEFAULT_SINGLE_REGION.map(String::from).to_vec();
        let cluster =
            BenchCluster::start_with_engine_config(&BenchArgs { nodes, ..args.clone() }, regions, engine)
                .await?;
        let client = cluster.connect_client(cluster.first_region()).await?;
        let session_shape = SessionShape { attribute_count: args.fields, value_bytes: args.value_bytes };
        let session_ids = sessions::create_sessions(
            &client,
            session_shape,
            sessions,
            args.callers as usize,
            SessionAuthentication::Anonymous,
        )
        .await?;
        let fixture = Self { cluster, client, session_shape, session_ids };
        fixture.wait_for_convergence().await?;
        Ok(fixture)
    }

    pub(super) fn last_node(&self) -> Result<&NodeEntry, CliError> {
        self.cluster.state().nodes.last().ok_or_else(|| CliError::Other("the cluster has no nodes".into()))
    }

    pub(super) async fn stop_last_node(&self) -> Result<(), CliError> {
        self.cluster.local_cluster()?.stop_node(&self.last_node()?.name).await
    }

    /// Restarts the cluster's last node and waits until it is ready, which means that it has received the
    /// writes that it missed.
    pub(super) async fn restart_last_node(&self) -> Result<(), CliError> {
        let processes = self.cluster.local_cluster()?;
        let name = &self.last_node()?.name;
        processes.restart_node(name).await?;
        processes.wait_until_node_ready(name).await
    }

    pub(super) async fn wait_for_convergence(&self) -> Result<(), CliError> {
        let has_converged = self.cluster.local_cluster()?.wait_for_convergence(CONVERGENCE_TIMEOUT).await;
        has_converged.then_some(()).ok_or_else(|| CliError::Other("the replicas did not converge".into()))
    }

    /// Calls `read_stat` with the process ID of `node`, and fails if the statistic is unavailable.
    pub(super) async fn read_process_stat(
        &self,
        node: &NodeEntry,
        read_stat: fn(u32) -> Option<u64>,
    ) -> Result<f64, CliError> {
        let reports = self.cluster.local_cluster()?.list_node_processes().await;
        let stat =
            reports.iter().find(|report| report.name == node.name).and_then(|report| read_stat(report.pid?));
        stat.map(|stat| stat as f64).ok_or_else(procfs_unavailable_error)
    }

    /// Writes to random sessions as fast as the nodes allow, for the given duration.
    pub(super) async fn run_write_burst(
        &self,
        args: &BenchArgs,
        burst_duration: Duration,
    ) -> Result<WorkloadMeasurement, CliError> {
        let keys = Arc::new(ZipfDistribution::new(self.session_ids.len(), 0.0));
        let load = Workload {
            concurrency: WRITE_BURST_CONCURRENCY,
            warmup_duration: Duration::ZERO,
            measurement_duration: burst_duration,
            ..Workload::new(args, RequestMix::WRITES_ONLY, keys)
        };
        let template = BenchmarkRequestSettings {
            session_ids: self.session_ids.clone(),
            session_shape: self.session_shape,
            durability: Durability::Buffered,
        };
        load.run(ClientLibraryWorkloadTarget { client: self.client.clone(), template }, async || None).await
    }
}
