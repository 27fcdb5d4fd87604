//! Measures the CPU time that each additional replica in a region adds to a write.

use std::sync::Arc;

use sojourn_client::Durability;
use sojourn_toolkit::error::CliError;

use crate::args::{BenchArgs, RequestMix};
use crate::bench_cluster::BenchCluster;
use crate::echo::{self, EchoServerProcess};
use crate::report::{BenchReport, WorkloadResult};
use crate::sessions::{self, SessionAuthentication, SessionShape};
use crate::targets::{BenchmarkRequestSettings, ClientLibraryWorkloadTarget, UnaryGrpcWorkloadTarget};
use crate::workload::{Workload, ZipfDistribution};
use crate::{DEFAULT_SINGLE_REGION, tls};

const SESSION_COUNT: usize = 10_000;
const REPLICA_COUNT: u16 = 3;

/// Compares the CPU time per write in a single-node region with that in a three-node region, in which every
/// node stores every session.
pub(crate) async fn run(args: &BenchArgs, report: &mut BenchReport) -> Result<(), CliError> {
    let (single_node_us, _) = measure_write_cpu_us(args, 1, report).await?;
    let (replicated_us, echo_us) = measure_write_cpu_us(args, REPLICA_COUNT, report).await?;
    let added_us = (replicated_us - single_node_us) / f64::from(REPLICA_COUNT - 1);
    report.add_metric("each further replica: CPU time for a buffered write", added_us, "µs", "");
    if let Some(echo_us) = echo_us.filter(|echo_us| *echo_us > 0.0) {
        report.add_metric("  the same / echo", added_us / echo_us, "", "≤ 3");
    }
    Ok(())
}

/// Measures the CPU time per write, summed over all nodes, in a region with `nodes` nodes. Also returns a
/// baseline, if it was measured: a gRPC echo server's CPU time per message of the same size. Both values are
/// in microseconds.
async fn measure_write_cpu_us(
    args: &BenchArgs,
    nodes: u16,
    report: &mut BenchReport,
) -> Result<(f64, Option<f64>), CliError> {
    let args = BenchArgs { nodes, ..args.clone() };
    let cluster =
        BenchCluster::start_temporary(&args, DEFAULT_SINGLE_REGION.map(String::from).to_vec()).await?;
    let client = cluster.connect_client(cluster.first_region()).await?;
    let session_shape = SessionShape { attribute_count: args.fields, value_bytes: args.value_bytes };
    let ids = sessions::create_sessions(
        &client,
        session_shape,
        SESSION_COUNT,
        args.callers as usize,
        SessionAuthentication::DistinctUserPerSession,
    )
    .await?;
    let template =
        BenchmarkRequestSettings { session_ids: ids, session_shape, durability: Durability::Buffered };
    let load = |mix| Workload::new(&args, mix, Arc::new(ZipfDistribution::new(SESSION_COUNT, args.skew)));
    let target = ClientLibraryWorkloadTarget { client: client.clone(), template: template.clone() };
    let measured =
        load(RequestMix::WRITES_ONLY).run(target, async || cluster.total_cpu_us(&client).await).await?;
    let node_result = WorkloadResult::new(&format!("buffered write, {nodes} replicas"), &measured);
    let node_us = node_result.server_cpu_us_per_request;
    report.workload_results.push(node_result);
    let mut echo_us = None;
    if !args.no_echo && nodes == REPLICA_COUNT {
        let channel = tls::connect_channel(cluster.state(), &cluster.first_node()?.address).await?;
        let (_, size) = UnaryGrpcWorkloadTarget { channel, template }.measure_message_sizes().await?;
        let echo = EchoServerProcess::start(cluster.state()).await?;
        let stream = echo::StreamingEchoTarget::open(&echo.channel(), size).await?;
        echo_us =
            load(RequestMix::READS_ONLY).run(stream, async || echo.cpu_time_us()).await?.cpu_us_per_request();
    }
    cluster.stop().await?;
    let node_us =
        node_us.ok_or_else(|| CliError::Other("the operating system does not report CPU time".into()))?;
    Ok((node_us, echo_us))
}
