//! Measures how the resource usage of an idle node grows with the cluster size.

use sojourn_toolkit::error::CliError;
use sojourn_toolkit::progress::ProgressSpinner;

use super::idle::{IdleResourceUsage, sum_procfs_stat_over_nodes_or_fail};
use crate::args::BenchArgs;
use crate::bench_cluster::BenchCluster;
use crate::procfs;
use crate::report::BenchReport;
use crate::sessions::{self, SessionAuthentication, SessionShape};

const REGION_NAMES: [&str; 5] = ["eu", "us", "ap", "sa", "af"];
/// The cluster sizes to measure, as (regions, nodes per region). More processes would overload a small
/// machine, so larger clusters are left to the simulator.
const CLUSTER_SIZES: [(usize, u16); 3] = [(1, 3), (3, 3), (5, 5)];
/// The number of sessions to create in each region. It is large enough that every partition has writes from
/// all regions, which makes the replication metadata (version vectors) realistic.
const SESSIONS_PER_REGION: usize = 1_000;

pub(crate) async fn run(args: &BenchArgs, progress: &ProgressSpinner, report: &mut BenchReport) {
    for (regions, nodes) in CLUSTER_SIZES {
        let name = format!("{} nodes", regions * usize::from(nodes));
        let args = BenchArgs { nodes, ..args.clone() };
        report
            .run_benchmark(progress, &name, async |report| {
                measure_idle_cluster(&args, &REGION_NAMES[..regions], &name, report).await
            })
            .await;
    }
}

async fn measure_idle_cluster(
    args: &BenchArgs,
    regions: &[&str],
    name: &str,
    report: &mut BenchReport,
) -> Result<(), CliError> {
    let cluster =
        BenchCluster::start_temporary(args, regions.iter().map(|region| (*region).to_owned()).collect())
            .await?;
    let shape = SessionShape { attribute_count: 1, value_bytes: args.value_bytes };
    for region in regions {
        sessions::create_sessions(
            &cluster.connect_client(region).await?,
            shape,
            SESSIONS_PER_REGION,
            4,
            SessionAuthentication::Anonymous,
        )
        .await?;
    }
    let idle = IdleResourceUsage::measure(&cluster).await?;
    let nodes = cluster.state().nodes.len() as f64;
    report.add_metric(&format!("{name}: gossip of a node"), idle.gossip_bytes_per_s / 1e3, "KB/s", "");
    report.add_metric(&format!("{name}: idle CPU of a node"), idle.cpu_percent, "%", "");
    report.add_metric(
        &format!("{name}: sockets of a node"),
        sum_procfs_stat_over_nodes_or_fail(&cluster, procfs::open_socket_count).await? / nodes,
        "",
        "",
    );
    let memory = sum_procfs_stat_over_nodes_or_fail(&cluster, procfs::anonymous_memory_bytes).await? / nodes;
    report.add_metric(&format!("{name}: memory of a node"), memory / f64::from(1 << 20), "MiB", "");
    cluster.stop().await
}
