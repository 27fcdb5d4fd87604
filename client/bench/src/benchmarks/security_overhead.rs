//! Measures the CPU overhead of access control, rate limiting, the audit log and disk encryption.

use std::sync::Arc;

use sojourn_client::{Client, Durability};
use sojourn_toolkit::error::CliError;

use super::encryption;
use crate::SINGLE_REGION;
use crate::args::{BenchArgs, Mix};
use crate::bench_cluster::BenchCluster;
use crate::report::{Report, WorkloadResult};
use crate::sessions::{self, LoginMode, SessionShape};
use crate::targets::{ClientLibraryTarget, RequestTemplate};
use crate::workload::{Workload, Zipf};

const SESSION_COUNT: usize = 10_000;
/// The number of measurement rounds. Each round measures the cluster without the security features and then
/// the cluster with them, because a shared machine's speed varies from minute to minute.
const ROUNDS: usize = 3;

/// A cluster with or without the security features, and the CPU costs measured on it so far.
struct ComparedCluster {
    name: &'static str,
    cluster: BenchCluster,
    client: Client,
    /// The CPU time per login, read and write (in that order), in microseconds, summed over all rounds.
    cpu_costs_us: [f64; 3],
}

/// Compares the CPU time per request of clusters with and without access control, rate limiting and the audit
/// log. Then measures the CPU overhead of disk encryption.
pub(crate) async fn run(args: &BenchArgs, report: &mut Report) -> Result<(), CliError> {
    let regions = || SINGLE_REGION.map(String::from).to_vec();
    let mut clusters = [
        ComparedCluster::new("without guards", BenchCluster::start_temporary(args, regions()).await?).await?,
        ComparedCluster::new("with guards", BenchCluster::start_with_access_control(args, regions()).await?)
            .await?,
    ];
    for _ in 0..ROUNDS {
        for cluster in &mut clusters {
            cluster.run_round(args, report).await?;
        }
    }
    let [unsecured, secured] = clusters;
    let operation_names = ["login", "read", "buffered write"];
    for ((name, with_us), without_us) in
        operation_names.iter().zip(secured.cpu_costs_us).zip(unsecured.cpu_costs_us)
    {
        if without_us > 0.0 {
            let metric_name = format!("{name}: server CPU with grants, limit and audit log / without");
            report.add_metric(&metric_name, with_us / without_us, "", "");
        }
    }
    unsecured.cluster.stop().await?;
    secured.cluster.stop().await?;
    encryption::run(report)
}

impl ComparedCluster {
    async fn new(name: &'static str, cluster: BenchCluster) -> Result<Self, CliError> {
        let client = cluster.connect_client(cluster.first_region()).await?;
        Ok(Self { name, cluster, client, cpu_costs_us: [0.0; 3] })
    }

    async fn run_round(&mut self, args: &BenchArgs, report: &mut Report) -> Result<(), CliError> {
        let shape = SessionShape { attribute_count: args.fields, value_bytes: args.value_bytes };
        let before_us = self.cluster.total_cpu_us(&self.client).await;
        let concurrency = args.callers as usize;
        let ids =
            sessions::create(&self.client, shape, SESSION_COUNT, concurrency, LoginMode::UserPerSession)
                .await?;
        if let Some((before_us, after_us)) = before_us.zip(self.cluster.total_cpu_us(&self.client).await) {
            self.cpu_costs_us[0] += after_us.saturating_sub(before_us) as f64 / SESSION_COUNT as f64;
        }
        let template = RequestTemplate { session_ids: ids, shape, durability: Durability::Buffered };
        self.cpu_costs_us[1] += self.run_workload("read", Mix::READS, &template, args, report).await?;
        self.cpu_costs_us[2] +=
            self.run_workload("buffered write", Mix::WRITES, &template, args, report).await?;
        Ok(())
    }

    /// Runs one workload, adds it to the report, and returns the server CPU time per request in microseconds.
    async fn run_workload(
        &self,
        operation_name: &str,
        mix: Mix,
        template: &RequestTemplate,
        args: &BenchArgs,
        report: &mut Report,
    ) -> Result<f64, CliError> {
        let load = Workload::new(args, mix, Arc::new(Zipf::new(SESSION_COUNT, args.skew)));
        let target = ClientLibraryTarget { client: self.client.clone(), template: template.clone() };
        let measured = load.run(target, async || self.cluster.total_cpu_us(&self.client).await).await?;
        let result = WorkloadResult::new(&format!("{operation_name}, {}", self.name), &measured);
        let cpu_us = result.server_cpu_us.unwrap_or_default();
        report.loads.push(result);
        Ok(cpu_us)
    }
}
