//! `sojourn bench`: measures throughput, latency and resource usage, with Valkey or Redis and a bare tonic
//! echo server as baselines.
//!
//! Results are compared with a baseline from the same run, because absolute numbers depend on the machine.
//! [`soak`] is a separate command that checks a cluster for lost writes under load.
//!
//! Start with [`run`]. Each benchmark is a module of `benchmarks`.

mod affinity;
pub mod args;
mod baseline;
mod bench_cluster;
mod benchmarks;
pub mod echo;
mod labels;
mod precise_timer;
mod procfs;
mod report;
mod resp;
mod schedule;
mod sessions;
mod side_by_side;
mod single_thread;
pub mod soak;
mod tally;
mod targets;
mod tls;
mod workload;

use std::path::Path;

use futures::future::LocalBoxFuture;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;
use sojourn_toolkit::progress::ProgressSpinner;

use self::baseline::BaselineBenchmarkReport;
use self::bench_cluster::BenchCluster;
use self::benchmarks::peer::PeerBinary;
use self::benchmarks::{
    beyond_memory, churn, cross_region, footprint, lag, large_sessions, latency, lifecycle, memory, overload,
    recovery, redis_clients, replicas, replicated, scale, security_overhead, throughput, touches, volume,
};
use self::report::BenchReport;
use self::sessions::SessionShape;
use crate::args::{BenchArgs, BenchmarkKind};

/// The default regions for the throughput and memory benchmarks. There is only one, because a second region
/// would compete for this machine's CPU.
const DEFAULT_SINGLE_REGION: [&str; 1] = ["eu"];
/// The default regions for the cross-region replication benchmarks.
const DEFAULT_TWO_REGIONS: [&str; 2] = ["eu", "us"];

/// Runs the selected benchmarks, or stops early on Ctrl-C. If `data_dir` is set, measures the local cluster
/// in that directory instead of a temporary cluster.
///
/// The future is boxed so that the load generator is compiled in this crate, with full optimization.
pub fn run<'a>(
    data_dir: Option<&'a Path>,
    args: BenchArgs,
    output: &'a Output,
) -> LocalBoxFuture<'a, Result<(), CliError>> {
    Box::pin(run_until_interrupted(data_dir, args, output))
}

async fn run_until_interrupted(
    data_dir: Option<&Path>,
    args: BenchArgs,
    output: &Output,
) -> Result<(), CliError> {
    args.request_mix().map_err(CliError::Usage)?;
    if args.callers > args.sessions.max(1) * 1_000 {
        return Err(CliError::Usage("--callers must not exceed 1,000 times --sessions".into()));
    }
    if args.picture.is_some()
        && args.only.contains(&BenchmarkKind::Latency)
        && args.only.contains(&BenchmarkKind::Life)
    {
        return Err(CliError::Usage("--picture writes one chart; select either latency or life".into()));
    }
    single_thread::until_interrupted(run_benchmarks(data_dir, &args, output)).await
}

async fn run_benchmarks(data_dir: Option<&Path>, args: &BenchArgs, output: &Output) -> Result<(), CliError> {
    if cfg!(debug_assertions) {
        output.print_note(
            "this is a debug build; for meaningful results, use `cargo run --release --bin sojourn -- bench`",
        );
    }
    // Read the baseline first, so that an invalid file is reported before the benchmarks run.
    let baseline = args.against.as_deref().map(BaselineBenchmarkReport::read_from_file).transpose()?;
    let mut report = BenchReport::default();
    let progress = ProgressSpinner::new(output);
    if args.is_any_benchmark_selected(&[BenchmarkKind::Replicated]) {
        compare_with_peer(args, "replicated cost", replicated::run, &progress, &mut report).await;
    }
    if args.is_any_benchmark_selected(&[BenchmarkKind::Latency]) {
        compare_with_peer(args, "latency of a session mix", latency::run, &progress, &mut report).await;
    }
    let mut multi_region_cluster = None;
    if args.is_any_benchmark_selected(&throughput::THROUGHPUT_BENCHMARKS)
        || args.is_any_benchmark_selected(&[BenchmarkKind::Memory])
    {
        progress.set_message("starting a cluster");
        let cluster = open_or_start_cluster(data_dir, args, &DEFAULT_SINGLE_REGION).await?;
        run_single_region_benchmarks(&cluster, args, &progress, &mut report).await;
        // A cluster with several regions is kept for the cross-region benchmarks.
        if cluster.second_region().is_some() {
            multi_region_cluster = Some(cluster)
        } else {
            cluster.stop().await?
        }
    }
    if args.is_any_benchmark_selected(&cross_region::CROSS_REGION_BENCHMARKS) {
        progress.set_message("starting a multi-region cluster");
        let cluster = match multi_region_cluster.take() {
            Some(cluster) => cluster,
            None => start_multi_region_cluster(data_dir, args).await?,
        };
        let benchmark = async |report: &mut BenchReport| {
            let benchmarks = cross_region::CrossRegionBenchmarks::prepare(&cluster, args).await?;
            benchmarks.run(&progress, report).await;
            if args.is_any_benchmark_selected(&[BenchmarkKind::Touches]) {
                let title = "cross-region traffic per touch";
                report
                    .run_benchmark(&progress, title, async |report| touches::run(&benchmarks, report).await)
                    .await;
            }
            Ok(())
        };
        report.run_benchmark(&progress, "cross-region replication", benchmark).await;
        multi_region_cluster = Some(cluster);
    }
    if args.is_any_benchmark_selected(&[BenchmarkKind::Redis]) {
        let title = "Redis protocol performance compared with Redis";
        report.run_benchmark(&progress, title, async |report| redis_clients::run(args, report).await).await;
    }
    if args.is_any_benchmark_selected(&[BenchmarkKind::Footprint]) {
        let title = "process memory compared with Redis";
        report.run_benchmark(&progress, title, async |report| footprint::run(args, report).await).await;
    }
    if args.is_any_benchmark_selected(&[BenchmarkKind::Growth]) {
        let title = "request cost for large sessions";
        report.run_benchmark(&progress, title, async |report| large_sessions::run(args, report).await).await;
    }
    if args.is_any_benchmark_selected(&[BenchmarkKind::BeyondMemory]) {
        let title = "sessions that exceed the cache";
        report.run_benchmark(&progress, title, async |report| beyond_memory::run(args, report).await).await;
    }
    if args.is_any_benchmark_selected(&[BenchmarkKind::Guards]) {
        let title = "access control, audit log and encryption overhead";
        report
            .run_benchmark(&progress, title, async |report| security_overhead::run(args, report).await)
            .await;
    }
    if args.is_any_benchmark_selected(&[BenchmarkKind::Replicas]) {
        let title = "write cost per additional replica";
        report.run_benchmark(&progress, title, async |report| replicas::run(args, report).await).await;
    }
    if args.is_any_benchmark_selected(&[BenchmarkKind::Turnover]) {
        let title = "memory under session churn";
        report
            .run_benchmark(&progress, title, async |report| churn::run(args, &progress, report).await)
            .await;
    }
    // The remaining benchmarks are not in the default set. They run only if `--only` names them.
    if args.only.contains(&BenchmarkKind::Life) {
        let title = "memory and disk over the session lifecycle";
        report
            .run_benchmark(&progress, title, async |report| lifecycle::run(args, &progress, report).await)
            .await;
    }
    if args.only.contains(&BenchmarkKind::Lag) {
        compare_with_peer(args, "replication lag", lag::run, &progress, &mut report).await;
    }
    if args.only.contains(&BenchmarkKind::Overload) {
        overload::run(args, &progress, &mut report).await;
    }
    if args.only.contains(&BenchmarkKind::Recovery) {
        recovery::run(args, &progress, &mut report).await;
    }
    if args.only.contains(&BenchmarkKind::Scale) {
        scale::run(args, &progress, &mut report).await;
    }
    if args.only.contains(&BenchmarkKind::Volume) {
        compare_with_peer(args, "cost by data volume", volume::run, &progress, &mut report).await;
    }
    drop(progress);
    if let Some(baseline) = baseline {
        report.baseline_comparisons = baseline.compare_with_report(&report);
    }
    report.print(output);
    if let Some(cluster) = multi_region_cluster {
        cluster.stop().await?;
    }
    report.ensure_no_failures()
}

/// Runs a benchmark that needs Valkey or Redis. If neither is installed, the default set skips the benchmark,
/// and `--only` fails.
async fn compare_with_peer(
    args: &BenchArgs,
    title: &str,
    benchmark: impl AsyncFnOnce(
        &BenchArgs,
        &PeerBinary,
        &ProgressSpinner,
        &mut BenchReport,
    ) -> Result<(), CliError>,
    progress: &ProgressSpinner,
    report: &mut BenchReport,
) {
    const NO_PEER: &str = "neither valkey-server nor redis-server is in PATH";
    let run = async |report: &mut BenchReport| match PeerBinary::find().await? {
        Some(peer) => single_thread::run(benchmark(args, &peer, progress, report)).await,
        None if args.only.is_empty() => {
            report.notes.push(format!("skipped {title}: {NO_PEER}"));
            Ok(())
        }
        None => Err(CliError::Other(NO_PEER.into())),
    };
    report.run_benchmark(progress, title, run).await;
}

async fn run_single_region_benchmarks(
    cluster: &BenchCluster,
    args: &BenchArgs,
    progress: &ProgressSpinner,
    report: &mut BenchReport,
) {
    let shape = SessionShape { attribute_count: args.fields, value_bytes: args.value_bytes };
    // Measure memory first, before other benchmarks have created sessions.
    if args.is_any_benchmark_selected(&[BenchmarkKind::Memory]) {
        let benchmark = async |report: &mut BenchReport| {
            memory::run(cluster, &cluster.connect_client(cluster.first_region()).await?, shape, report).await
        };
        report.run_benchmark(progress, "memory per session", benchmark).await;
    }
    if args.is_any_benchmark_selected(&throughput::THROUGHPUT_BENCHMARKS) {
        let benchmark = async |report: &mut BenchReport| {
            let client = cluster.connect_client(cluster.first_region()).await?;
            throughput::ThroughputBenchmarks::prepare(cluster, client, args, shape)
                .await?
                .run(progress, report)
                .await;
            Ok(())
        };
        report.run_benchmark(progress, "throughput and latency", benchmark).await;
    }
}

async fn open_or_start_cluster(
    data_dir: Option<&Path>,
    args: &BenchArgs,
    default_regions: &[&str],
) -> Result<BenchCluster, CliError> {
    if let Some(dir) = data_dir {
        return BenchCluster::open_or_start(args, dir).await;
    }
    let default_regions = || default_regions.iter().map(|name| (*name).to_owned()).collect();
    BenchCluster::start_temporary(args, args.regions.clone().unwrap_or_else(default_regions)).await
}

/// Returns a cluster for the cross-region benchmarks.
///
/// Starts a temporary cluster with at least two regions if `data_dir` is `None`, or if a throughput or memory
/// benchmark is also selected. Otherwise, uses the cluster in `data_dir`.
async fn start_multi_region_cluster(
    data_dir: Option<&Path>,
    args: &BenchArgs,
) -> Result<BenchCluster, CliError> {
    let is_cross_region_only = !args.is_any_benchmark_selected(&throughput::THROUGHPUT_BENCHMARKS)
        && !args.is_any_benchmark_selected(&[BenchmarkKind::Memory]);
    if is_cross_region_only && data_dir.is_some() {
        return open_or_start_cluster(data_dir, args, &DEFAULT_TWO_REGIONS).await;
    }
    let requested_regions = args.regions.clone().filter(|regions| regions.len() > 1);
    BenchCluster::start_temporary(
        args,
        requested_regions.unwrap_or_else(|| DEFAULT_TWO_REGIONS.map(String::from).to_vec()),
    )
    .await
}
