//! Compares performance when the sessions exceed the cache with performance when they all fit.

use std::sync::Arc;
use std::time::Duration;

use sojourn_client::Durability;
use sojourn_toolkit::cluster::EngineSection;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;

use crate::DEFAULT_SINGLE_REGION;
use crate::args::{BenchArgs, RequestMix};
use crate::bench_cluster::BenchCluster;
use crate::report::{BenchReport, WorkloadResult};
use crate::sessions::{self, SessionAuthentication, SessionShape};
use crate::targets::{BenchmarkRequestSettings, ClientLibraryWorkloadTarget};
use crate::workload::{Workload, ZipfDistribution};

const SESSION_COUNT: usize = 60_000;
const CONCURRENT_REQUESTS: u32 = 64;
const SESSION_SHAPE: SessionShape = SessionShape { attribute_count: 8, value_bytes: 64 };
/// A cache size with room for only about 20% of the benchmark's sessions.
const SMALL_CACHE_BYTES: u64 = 24 << 20;
const DISK_SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

/// Runs the same create and read workload with the default cache size and with a cache that is too small for
/// the sessions. Reports the ratios between the two runs.
pub(crate) async fn run(args: &BenchArgs, report: &mut BenchReport) -> Result<(), CliError> {
    let in_memory = measure_creates_and_reads(args, "in memory", EngineSection::default(), report).await?;
    let small_cache = EngineSection { cache_bytes_max: SMALL_CACHE_BYTES, ..EngineSection::default() };
    let on_disk = measure_creates_and_reads(args, "four of five on disk", small_cache, report).await?;
    let throughput_ratio = on_disk.sessions_created_per_s / in_memory.sessions_created_per_s;
    report.add_metric("sessions made a second, beyond the cache / within", throughput_ratio, "", "≥ 0.9");
    if let Some((disk_us, memory_us)) = on_disk
        .read_workload_result
        .server_cpu_us_per_request
        .zip(in_memory.read_workload_result.server_cpu_us_per_request)
    {
        report.add_metric("read from disk / from memory: server CPU", disk_us / memory_us, "", "≤ 4");
    }
    let latency_ratio =
        on_disk.read_workload_result.p50_us as f64 / in_memory.read_workload_result.p50_us.max(1) as f64;
    report.add_metric("  the same: median wait", latency_ratio, "", "≤ 2");
    let payload_bytes =
        SESSION_COUNT as f64 * f64::from(SESSION_SHAPE.attribute_count * SESSION_SHAPE.value_bytes);
    report.add_metric(
        "disk at its peak / content of the sessions",
        on_disk.peak_disk_bytes / payload_bytes,
        "",
        "≤ 3",
    );
    Ok(())
}

struct CreateAndReadResult {
    sessions_created_per_s: f64,
    read_workload_result: WorkloadResult,
    /// The peak size of the data directory while the sessions were created, in bytes.
    peak_disk_bytes: f64,
}

async fn measure_creates_and_reads(
    args: &BenchArgs,
    name: &str,
    engine: EngineSection,
    report: &mut BenchReport,
) -> Result<CreateAndReadResult, CliError> {
    let cluster = BenchCluster::start_with_engine_config(
        args,
        DEFAULT_SINGLE_REGION.map(String::from).to_vec(),
        engine,
    )
    .await?;
    let client = cluster.connect_client(cluster.first_region()).await?;
    let started_at = host::now();
    let mut peak_bytes = 0;
    let creation = sessions::create_sessions(
        &client,
        SESSION_SHAPE,
        SESSION_COUNT,
        CONCURRENT_REQUESTS as usize,
        SessionAuthentication::DistinctUserPerSession,
    );
    tokio::pin!(creation);
    let ids = loop {
        tokio::select! {
            ids = &mut creation => break ids?,
            () = tokio::time::sleep(DISK_SAMPLE_INTERVAL) => {
                let statuses = cluster.fetch_node_statuses(&client, None).await?;
                peak_bytes = peak_bytes.max(statuses.iter().map(|status| status.disk_bytes).sum::<u64>());
            }
        }
    };
    let sessions_created_per_s = SESSION_COUNT as f64 / started_at.elapsed().as_secs_f64();
    let load = Workload {
        concurrency: CONCURRENT_REQUESTS,
        // Warm up until checkpoints have written all newly created sessions.
        warmup_duration: args.warmup.max(2 * super::CHECKPOINT_INTERVAL_WITH_MARGIN),
        ..Workload::new(args, RequestMix::READS_ONLY, Arc::new(ZipfDistribution::new(SESSION_COUNT, 0.0)))
    };
    let template = BenchmarkRequestSettings {
        session_ids: ids,
        session_shape: SESSION_SHAPE,
        durability: Durability::Buffered,
    };
    let measured = load.run(ClientLibraryWorkloadTarget { client: client.clone(), template }, async || {
        cluster.total_cpu_us(&client).await
    });
    let read_workload_result =
        WorkloadResult::new(&format!("read of any of {SESSION_COUNT} sessions, {name}"), &measured.await?);
    report.workload_results.push(read_workload_result.clone());
    cluster.stop().await?;
    Ok(CreateAndReadResult {
        sessions_created_per_s,
        read_workload_result,
        peak_disk_bytes: peak_bytes as f64,
    })
}
