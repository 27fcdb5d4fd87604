//! `sojourn size`: estimates how many nodes a workload needs.

mod plan;

use serde_json::json;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Output, Table, human_bytes};

use self::plan::{Load, Machine, Plan, REPLICAS, plan};
use super::args::SizeArgs;

/// Without `--reads`, each session is assumed to be read once in this many seconds.
const SECONDS_PER_READ: u64 = 10;

/// Without `--writes`, one write is assumed for this many reads.
const READS_PER_WRITE: u64 = 10;

/// Prints the estimated number of nodes and their resource usage per region.
pub(crate) fn run(args: &SizeArgs, output: &Output) -> Result<(), CliError> {
    let regions = u64::from(args.regions);
    let reads = args.reads.unwrap_or((args.sessions / regions).div_ceil(SECONDS_PER_READ));
    let load = Load {
        sessions: args.sessions,
        session_bytes: args.session_bytes,
        reads,
        writes: args.writes.unwrap_or(reads.div_ceil(READS_PER_WRITE)),
        write_bytes: args.write_bytes,
        regions,
    };
    let machine = Machine { cores: args.cores.into(), memory_bytes: args.memory };
    let plan = plan(&load, &machine).ok_or_else(|| {
        CliError::Failed(
            "this workload needs more than 1,000 such machines per region; choose larger machines".to_owned(),
        )
    })?;
    output.table(&table(&plan, &load, &machine));
    let Plan { nodes, cpu, record_bytes, disk_bytes, wan_bytes } = plan;
    output.json(&json!({
        "nodes_per_region": nodes,
        "cpu_if_one_is_lost": (cpu * 1_000.0).round() / 1_000.0,
        "record_bytes_per_node": record_bytes,
        "disk_bytes_per_node": disk_bytes,
        "wan_bytes_per_second_and_region": wan_bytes,
    }));
    Ok(())
}

fn table(plan: &Plan, load: &Load, machine: &Machine) -> Table {
    let mut table = Table::new(["PER REGION", "", ""]);
    let machines = format!("{} cores, {} each", machine.cores, human_bytes(machine.memory_bytes));
    table.row(["nodes".to_owned(), plan.nodes.to_string(), machines]);
    let calls = format!("at {} reads and {} writes per second, with one node down", load.reads, load.writes);
    table.row(["CPU per node".to_owned(), format!("{:.0}%", plan.cpu * 100.0), calls]);
    let held = format!("with {REPLICAS} replicas per region; a node needs about twice this much RAM");
    table.row(["cache per node".to_owned(), human_bytes(plan.record_bytes), held]);
    let disk = "including the log and headroom for compaction".to_owned();
    table.row(["disk per node".to_owned(), human_bytes(plan.disk_bytes), disk]);
    let sent = "upper bound, sent to all other regions combined".to_owned();
    table.row(["WAN traffic".to_owned(), format!("{}/s", human_bytes(plan.wan_bytes)), sent]);
    table
}
