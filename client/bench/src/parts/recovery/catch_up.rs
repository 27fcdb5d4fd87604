//! Measures the cost of catching up on a missed write burst that is still in a peer's replication log.

use std::time::Duration;

use sojourn_toolkit::cluster::EngineSection;
use sojourn_toolkit::error::CliError;

use super::region::Region;
use crate::args::BenchArgs;
use crate::proc;
use crate::report::Report;

const SESSIONS: usize = 10_000;
const BURST: Duration = Duration::from_secs(5);

pub(super) async fn run(args: &BenchArgs, report: &mut Report) -> Result<(), CliError> {
    let region = Region::start(args, 2, SESSIONS, EngineSection::default()).await?;
    let peer = region.bed.node()?;
    let log_bytes =
        async || Ok::<_, CliError>(region.client.status(&peer.address, false).await?.log_bytes as f64);
    region.stop_last().await?;

    let (log_before, cpu_before) = (log_bytes().await?, region.counted(peer, proc::cpu_us).await?);
    let writes = region.burst(args, BURST).await?.latency_us.len();
    let cpu_written = region.counted(peer, proc::cpu_us).await?;
    let missed_bytes = log_bytes().await? - log_before;

    let read_before = region.counted(peer, proc::read_bytes).await?;
    region.restart_last().await?;
    region.converge().await?;
    let read_bytes = region.counted(peer, proc::read_bytes).await? - read_before;
    let peer_cpu = region.counted(peer, proc::cpu_us).await? - cpu_written;
    // The restarted node is a new process, so its CPU time covers only startup and catch-up.
    let own_cpu = region.counted(region.last_node()?, proc::cpu_us).await?;

    report.figure("catch-up: missed writes", writes as f64, "", "");
    report.figure(
        "catch-up: bytes that the peer reads / bytes of the missed writes",
        read_bytes / missed_bytes,
        "",
        "≤ 2",
    );
    let ratio = (peer_cpu + own_cpu) / (cpu_written - cpu_before);
    report.figure("catch-up: CPU of both nodes / CPU of the missed writes", ratio, "", "≤ 2");
    region.bed.stop().await
}
