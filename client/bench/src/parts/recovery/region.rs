//! The fixture for the recovery benchmarks: a single-region cluster with sessions, whose last node can be
//! stopped and restarted.

use std::sync::Arc;
use std::time::Duration;

use sojourn_client::{Client, Durability, SessionId};
use sojourn_toolkit::cluster::{EngineSection, NodeEntry};
use sojourn_toolkit::error::CliError;

use crate::LOAD_REGIONS;
use crate::args::{BenchArgs, Mix};
use crate::bed::Bed;
use crate::load::{Load, Measured, Zipf};
use crate::parts::idle::needs_proc;
use crate::sessions::{self, Content, Users};
use crate::targets::{Calls, Library};

/// The number of concurrent workers in a write burst, which is enough to saturate the nodes.
const CALLERS: u32 = 640;
const CONVERGE_MAX: Duration = Duration::from_secs(600);

pub(super) struct Region {
    pub(super) bed: Bed,
    pub(super) client: Client,
    pub(super) content: Content,
    pub(super) ids: Arc<[SessionId]>,
}

impl Region {
    pub(super) async fn start(
        args: &BenchArgs,
        nodes: u16,
        sessions: usize,
        engine: EngineSection,
    ) -> Result<Self, CliError> {
        let regions = LOAD_REGIONS.map(String::from).to_vec();
        let bed = Bed::with_engine(&BenchArgs { nodes, ..args.clone() }, regions, engine).await?;
        let client = bed.client(bed.region()).await?;
        let content = Content { fields: args.fields, value_bytes: args.value_bytes };
        let ids = sessions::create(&client, content, sessions, args.callers as usize, Users::None).await?;
        let region = Self { bed, client, content, ids };
        region.converge().await?;
        Ok(region)
    }

    pub(super) fn last_node(&self) -> Result<&NodeEntry, CliError> {
        self.bed.state().nodes.last().ok_or_else(|| CliError::Failed("the cluster has no nodes".into()))
    }

    pub(super) async fn stop_last(&self) -> Result<(), CliError> {
        self.bed.processes()?.stop_node(&self.last_node()?.name).await
    }

    /// Restarts the last node and waits until it is ready, which means that it has caught up.
    pub(super) async fn restart_last(&self) -> Result<(), CliError> {
        let (processes, name) = (self.bed.processes()?, &self.last_node()?.name);
        processes.restart(name).await?;
        processes.wait_node(name).await
    }

    pub(super) async fn converge(&self) -> Result<(), CliError> {
        let is_equal = self.bed.processes()?.wait_equal(CONVERGE_MAX).await;
        is_equal.then_some(()).ok_or_else(|| CliError::Failed("the replicas did not converge".into()))
    }

    /// Calls `read_stat` with the process ID of `node`, and fails if the statistic is unavailable.
    pub(super) async fn counted(
        &self,
        node: &NodeEntry,
        count: fn(u32) -> Option<u64>,
    ) -> Result<f64, CliError> {
        let reports = self.bed.processes()?.report().await;
        let counted =
            reports.iter().find(|report| report.name == node.name).and_then(|report| count(report.pid?));
        counted.map(|counted| counted as f64).ok_or_else(needs_proc)
    }

    /// Writes to random sessions as fast as the nodes allow, for the given duration.
    pub(super) async fn burst(&self, args: &BenchArgs, lasts: Duration) -> Result<Measured, CliError> {
        let keys = Arc::new(Zipf::new(self.ids.len(), 0.0));
        let load = Load {
            callers: CALLERS,
            warmup: Duration::ZERO,
            measured: lasts,
            ..Load::new(args, Mix::WRITES, keys)
        };
        let calls =
            Calls { sessions: self.ids.clone(), content: self.content, durability: Durability::Buffered };
        load.run(Library { client: self.client.clone(), calls }, async || None).await
    }
}
