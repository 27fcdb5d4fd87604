//! Measures how the resource usage of an idle node grows with the cluster size.

use sojourn_toolkit::error::CliError;
use sojourn_toolkit::progress::Progress;

use super::idle::{Idle, counted};
use crate::args::BenchArgs;
use crate::bed::Bed;
use crate::proc;
use crate::report::Report;
use crate::sessions::{self, Content, Users};

const REGIONS: [&str; 5] = ["eu", "us", "ap", "sa", "af"];
/// The cluster sizes to measure, as (regions, nodes per region). More processes would overload a small
/// machine, so larger clusters are left to the simulator.
const SIZES: [(usize, u16); 3] = [(1, 3), (3, 3), (5, 5)];
/// The number of sessions created in each region, so that every partition's version vector has entries from
/// all regions.
const SESSIONS: usize = 1_000;

pub(crate) async fn run(args: &BenchArgs, progress: &Progress, report: &mut Report) {
    for (regions, nodes) in SIZES {
        let name = format!("{} nodes", regions * usize::from(nodes));
        let args = BenchArgs { nodes, ..args.clone() };
        report
            .part(progress, &name, async |report| measure(&args, &REGIONS[..regions], &name, report).await)
            .await;
    }
}

async fn measure(
    args: &BenchArgs,
    regions: &[&str],
    name: &str,
    report: &mut Report,
) -> Result<(), CliError> {
    let bed = Bed::temporary(args, regions.iter().map(|region| (*region).to_owned()).collect()).await?;
    let content = Content { fields: 1, value_bytes: args.value_bytes };
    for region in regions {
        sessions::create(&bed.client(region).await?, content, SESSIONS, 4, Users::None).await?;
    }
    let idle = Idle::measure(&bed).await?;
    let nodes = bed.state().nodes.len() as f64;
    report.figure(&format!("{name}: gossip of a node"), idle.gossip_bytes_per_s / 1e3, "KB/s", "");
    report.figure(&format!("{name}: idle CPU of a node"), idle.cpu_percent, "%", "");
    report.figure(&format!("{name}: sockets of a node"), counted(&bed, proc::sockets).await? / nodes, "", "");
    let memory = counted(&bed, proc::anonymous_bytes).await? / nodes;
    report.figure(&format!("{name}: memory of a node"), memory / f64::from(1 << 20), "MiB", "");
    bed.stop().await
}
