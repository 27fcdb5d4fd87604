//! Compares the request cost for large sessions, and for sessions with many attributes, with that for typical
//! sessions.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sojourn_client::{Changes, Client, SessionId};
use sojourn_toolkit::cluster::EngineSection;
use sojourn_toolkit::error::CliError;

use super::CHECKPOINT_INTERVAL_WITH_MARGIN;
use crate::DEFAULT_SINGLE_REGION;
use crate::args::{BenchArgs, RequestMix};
use crate::bench_cluster::BenchCluster;
use crate::report::{BenchReport, WorkloadResult};
use crate::sessions::{self, BENCH_NAMESPACE, SessionAuthentication, SessionShape};
use crate::workload::{OperationKind, Workload, WorkloadOperation, WorkloadTarget, ZipfDistribution};

const SESSION_COUNT: usize = 2_000;
/// The node's cache size, in bytes. It is big enough that no large session is evicted between two
/// checkpoints.
const NODE_CACHE_BYTES: u64 = 512 << 20;
const CONCURRENT_REQUESTS: u32 = 64;
/// The minimum duration of the write workload. It is long enough for the node to settle into a steady rate of
/// checkpoints to disk.
const WRITE_WORKLOAD_DURATION_MIN: Duration = Duration::from_secs(40);
/// The name of the extra attribute that the workloads read and write.
const WORKLOAD_ATTRIBUTE_NAME: &str = "step";
const ATTRIBUTE_VALUE_BYTES: usize = 20;

/// Measures the cost per request for typical sessions, large sessions and sessions with many attributes, each
/// in a separate cluster. Reports the costs relative to typical sessions.
pub(crate) async fn run(args: &BenchArgs, report: &mut BenchReport) -> Result<(), CliError> {
    let typical = measure_request_costs(args, "session of 8 attributes, 0.5 KB", (8, 64), report).await?;
    let large = measure_request_costs(args, "session of 8 attributes, 50 KB", (8, 6_400), report).await?;
    let many_attributes =
        measure_request_costs(args, "session of 80 attributes, 5 KB", (80, 64), report).await?;
    let mut add_ratio = |name, numerator: Option<f64>, denominator: Option<f64>, target| {
        if let Some((numerator, denominator)) =
            numerator.zip(denominator.filter(|denominator| *denominator > 0.0))
        {
            report.add_metric(name, numerator / denominator, "", target);
        }
    };
    add_ratio(
        "20 bytes written in 50 KB / in 0.5 KB: server CPU",
        large.write_cpu_us,
        typical.write_cpu_us,
        "≤ 1.5",
    );
    add_ratio(
        "  the same: bytes to the disk",
        large.disk_bytes_per_write,
        typical.disk_bytes_per_write,
        "≤ 2",
    );
    add_ratio(
        "one attribute written of 80 / of 8: server CPU",
        many_attributes.write_cpu_us,
        typical.write_cpu_us,
        "≤ 1.2",
    );
    add_ratio(
        "one attribute read of 80 / of 8: server CPU",
        many_attributes.read_cpu_us,
        typical.read_cpu_us,
        "≤ 1.2",
    );
    Ok(())
}

/// The average server CPU time per read and per write, and the average disk output per write.
struct RequestCosts {
    write_cpu_us: Option<f64>,
    read_cpu_us: Option<f64>,
    /// The bytes written to disk per write request.
    disk_bytes_per_write: Option<f64>,
}

async fn measure_request_costs(
    args: &BenchArgs,
    name: &str,
    (attribute_count, value_bytes): (u32, u32),
    report: &mut BenchReport,
) -> Result<RequestCosts, CliError> {
    let engine = EngineSection { cache_bytes_max: NODE_CACHE_BYTES, ..EngineSection::default() };
    let cluster = BenchCluster::start_with_engine_config(
        args,
        DEFAULT_SINGLE_REGION.map(String::from).to_vec(),
        engine,
    )
    .await?;
    let client = cluster.connect_client(cluster.first_region()).await?;
    let shape = SessionShape { attribute_count, value_bytes };
    let sessions = sessions::create_sessions(
        &client,
        shape,
        SESSION_COUNT,
        CONCURRENT_REQUESTS as usize,
        SessionAuthentication::DistinctUserPerSession,
    )
    .await?;
    // Wait until checkpoints have written all newly created sessions.
    tokio::time::sleep(2 * CHECKPOINT_INTERVAL_WITH_MARGIN).await;
    let mut load = async |operation_name: &str, mix, measurement_duration| {
        let load = Workload {
            concurrency: CONCURRENT_REQUESTS,
            measurement_duration,
            ..Workload::new(args, mix, Arc::new(ZipfDistribution::new(SESSION_COUNT, 0.0)))
        };
        let target = SingleAttributeClient { client: client.clone(), session_ids: sessions.clone() };
        let measurement_duration = load.run(target, async || cluster.total_cpu_us(&client).await).await?;
        let result = WorkloadResult::new(&format!("{operation_name}, {name}"), &measurement_duration);
        report.workload_results.push(result.clone());
        Ok::<_, CliError>(result)
    };
    let seconds = args.measurement_duration();
    let reads = load("read of one attribute", RequestMix::READS_ONLY, seconds).await?;
    let written_before = cluster.total_disk_written_bytes().await;
    let writes =
        load("write of one attribute", RequestMix::WRITES_ONLY, seconds.max(WRITE_WORKLOAD_DURATION_MIN))
            .await?;
    // Include the checkpoint that follows the last write.
    tokio::time::sleep(2 * CHECKPOINT_INTERVAL_WITH_MARGIN).await;
    let written = written_before.zip(cluster.total_disk_written_bytes().await);
    // The disk counter also covers the warm-up, so count its writes too, assuming the same throughput.
    let write_count =
        writes.requests_per_s * (args.warmup + seconds.max(WRITE_WORKLOAD_DURATION_MIN)).as_secs_f64();
    cluster.stop().await?;
    Ok(RequestCosts {
        write_cpu_us: writes.server_cpu_us_per_request,
        read_cpu_us: reads.server_cpu_us_per_request,
        disk_bytes_per_write: written
            .map(|(before, after)| after.saturating_sub(before) as f64 / write_count.max(1.0)),
    })
}

/// A workload target that reads or writes only one attribute per request, regardless of the session's size.
struct SingleAttributeClient {
    client: Client,
    session_ids: Arc<[SessionId]>,
}

impl WorkloadTarget for SingleAttributeClient {
    async fn execute(&self, operation: WorkloadOperation) -> Result<(), String> {
        let id = &self.session_ids[operation.session_index % self.session_ids.len()];
        let outcome = match operation.kind {
            OperationKind::Read => {
                self.client.get(BENCH_NAMESPACE, id).attributes([WORKLOAD_ATTRIBUTE_NAME]).await.map(drop)
            }
            OperationKind::Write | OperationKind::Touch => {
                let mut value = vec![0x61; ATTRIBUTE_VALUE_BYTES];
                value[..8].copy_from_slice(&operation.sequence_number.to_le_bytes());
                let changes = Changes::new().set(WORKLOAD_ATTRIBUTE_NAME, Bytes::from(value));
                self.client.update(BENCH_NAMESPACE, id, changes).await.map(drop)
            }
        };
        outcome.map_err(|error| error.to_string())
    }
}
