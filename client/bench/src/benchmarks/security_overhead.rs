//! Measures the CPU overhead of access control, rate limiting, the audit log and disk encryption.

use std::sync::Arc;

use sojourn_client::{Client, Durability};
use sojourn_toolkit::error::CliError;

use super::encryption;
use crate::DEFAULT_SINGLE_REGION;
use crate::args::{BenchArgs, RequestMix};
use crate::bench_cluster::BenchCluster;
use crate::report::{BenchReport, WorkloadResult};
use crate::sessions::{self, SessionAuthentication, SessionShape};
use crate::targets::{BenchmarkRequestSettings, ClientLibraryWorkloadTarget};
use crate::workload::{Workload, ZipfDistribution};

const SESSION_COUNT: usize = 10_000;
/// The number of measurement rounds. Each round measures both clusters, one without the security features and
/// one with them, so that changes in the machine's speed affect both alike.
const MEASUREMENT_ROUNDS: usize = 3;

/// One of the two clusters that the benchmark compares (security features on or off), with the CPU costs
/// measured on it so far.
struct ClusterUnderTest {
    name: &'static str,
    cluster: BenchCluster,
    client: Client,
    /// The CPU time per login, read and write (in that order), in microseconds, summed over all rounds.
    cpu_us_by_operation: [f64; 3],
}

/// Compares the CPU time per request of clusters with and without access control, rate limiting and the audit
/// log. Then measures the CPU overhead of disk encryption.
pub(crate) async fn run(args: &BenchArgs, report: &mut BenchReport) -> Result<(), CliError> {
    let regions = || DEFAULT_SINGLE_REGION.map(String::from).to_vec();
    let mut clusters = [
        ClusterUnderTest::new("without guards", BenchCluster::start_temporary(args, regions()).await?)
            .await?,
        ClusterUnderTest::new("with guards", BenchCluster::start_with_access_control(args, regions()).await?)
            .await?,
    ];
    for _ in 0..MEASUREMENT_ROUNDS {
        for cluster in &mut clusters {
            cluster.run_measurement_round(args, report).await?;
        }
    }
    let [unsecured, secured] = clusters;
    let operation_names = ["login", "read", "buffered write"];
    for ((name, with_us), without_us) in
        operation_names.iter().zip(secured.cpu_us_by_operation).zip(unsecured.cpu_us_by_operation)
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

impl ClusterUnderTest {
    async fn new(name: &'static str, cluster: BenchCluster) -> Result<Self, CliError> {
        let client = cluster.connect_client(cluster.first_region()).await?;
        Ok(Self { name, cluster, client, cpu_us_by_operation: [0.0; 3] })
    }

    async fn run_measurement_round(
        &mut self,
        args: &BenchArgs,
        report: &mut BenchReport,
    ) -> Result<(), CliError> {
        let session_shape = SessionShape { attribute_count: args.fields, value_bytes: args.value_bytes };
        let before_us = self.cluster.total_cpu_us(&self.client).await;
        let concurrency = args.callers as usize;
        let ids = sessions::create_sessions(
            &self.client,
            session_shape,
            SESSION_COUNT,
            concurrency,
            SessionAuthentication::DistinctUserPerSession,
        )
        .await?;
        if let Some((before_us, after_us)) = before_us.zip(self.cluster.total_cpu_us(&self.client).await) {
            self.cpu_us_by_operation[0] += after_us.saturating_sub(before_us) as f64 / SESSION_COUNT as f64;
        }
        let template =
            BenchmarkRequestSettings { session_ids: ids, session_shape, durability: Durability::Buffered };
        self.cpu_us_by_operation[1] +=
            self.run_workload("read", RequestMix::READS_ONLY, &template, args, report).await?;
        self.cpu_us_by_operation[2] +=
            self.run_workload("buffered write", RequestMix::WRITES_ONLY, &template, args, report).await?;
        Ok(())
    }

    /// Runs one workload, adds it to the report, and returns the server CPU time per request in microseconds.
    async fn run_workload(
        &self,
        operation_name: &str,
        mix: RequestMix,
        template: &BenchmarkRequestSettings,
        args: &BenchArgs,
        report: &mut BenchReport,
    ) -> Result<f64, CliError> {
        let load = Workload::new(args, mix, Arc::new(ZipfDistribution::new(SESSION_COUNT, args.skew)));
        let target = ClientLibraryWorkloadTarget { client: self.client.clone(), template: template.clone() };
        let measured = load.run(target, async || self.cluster.total_cpu_us(&self.client).await).await?;
        let result = WorkloadResult::new(&format!("{operation_name}, {}", self.name), &measured);
        let cpu_us = result.server_cpu_us_per_request.unwrap_or_default();
        report.workload_results.push(result);
        Ok(cpu_us)
    }
}
