//! Measures the cost of catching up on a missed write burst that is still in a peer's replication log.

use std::time::Duration;

use sojourn_toolkit::cluster::EngineSection;
use sojourn_toolkit::error::CliError;

use super::fixture::RecoveryFixture;
use crate::args::BenchArgs;
use crate::procfs;
use crate::report::BenchReport;

const SESSION_COUNT: usize = 10_000;
const WRITE_BURST_DURATION: Duration = Duration::from_secs(5);

pub(super) async fn run(args: &BenchArgs, report: &mut BenchReport) -> Result<(), CliError> {
    let region = RecoveryFixture::start(args, 2, SESSION_COUNT, EngineSection::default()).await?;
    let peer = region.cluster.first_node()?;
    let log_bytes =
        async || Ok::<_, CliError>(region.client.status(&peer.address, false).await?.log_bytes as f64);
    region.stop_last_node().await?;

    let log_before = log_bytes().await?;
    let cpu_before = region.read_process_stat(peer, procfs::cpu_time_us).await?;
    let writes = region.run_write_burst(args, WRITE_BURST_DURATION).await?.latency_histogram_us.len();
    let cpu_after_burst = region.read_process_stat(peer, procfs::cpu_time_us).await?;
    let missed_bytes = log_bytes().await? - log_before;

    let read_before = region.read_process_stat(peer, procfs::io_read_bytes).await?;
    region.restart_last_node().await?;
    region.wait_for_convergence().await?;
    let read_bytes = region.read_process_stat(peer, procfs::io_read_bytes).await? - read_before;
    let peer_cpu = region.read_process_stat(peer, procfs::cpu_time_us).await? - cpu_after_burst;
    // The restarted node is a new process, so its CPU time covers only startup and catch-up.
    let restarted_node_cpu = region.read_process_stat(region.last_node()?, procfs::cpu_time_us).await?;

    report.add_metric("catch-up: missed writes", writes as f64, "", "");
    report.add_metric(
        "catch-up: bytes that the peer reads / bytes of the missed writes",
        read_bytes / missed_bytes,
        "",
        "≤ 2",
    );
    let ratio = (peer_cpu + restarted_node_cpu) / (cpu_after_burst - cpu_before);
    report.add_metric("catch-up: CPU of both nodes / CPU of the missed writes", ratio, "", "≤ 2");
    region.cluster.stop().await
}
