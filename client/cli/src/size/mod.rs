//! `sojourn size`: estimates how many nodes a workload needs.

mod estimate;
mod unit_costs;

use serde_json::json;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Output, Table, format_byte_size};

use self::estimate::{
    ExpectedWorkload, MachineSpec, REPLICAS_PER_REGION, RequestRates, SizingEstimate, USEFUL_CORES_MAX,
    estimate_for_node_count, estimate_smallest_cluster,
};
use self::unit_costs::{GRPC_COSTS, HTTP_COSTS, REDIS_COSTS};
use super::args::{ClientProtocol, SizeArgs};

/// The assumed time between two reads of a session, in seconds, if `--reads` is not given.
const SECONDS_BETWEEN_SESSION_READS_DEFAULT: u64 = 10;

/// The assumed ratio of gRPC reads to writes, if `--writes` is not given.
const READS_PER_WRITE_DEFAULT: u64 = 10;

/// The assumed size of the data that a gRPC write changes, if `--write-bytes` is not given.
const WRITE_BYTES_DEFAULT: u64 = 20;

/// The number of seconds at the peak rate that make up a day's logins or logouts.
const PEAK_SECONDS_PER_DAY: u64 = 12 * 3_600;

/// An expired session stays for a day, and its list for seven days after the next daily scan.
const RECORD_DAYS_PER_LOGIN: u64 = 9;
const RECORD_DAYS_PER_REDIS_LOGOUT: u64 = 90;

/// Prints how many nodes each region needs for a workload, and their estimated resource usage.
pub(crate) fn run(args: &SizeArgs, output: &Output) -> Result<(), CliError> {
    if args.users.is_some_and(|users| users > args.sessions) {
        return Err(CliError::Usage("--users counts sessions, so it cannot exceed --sessions".to_owned()));
    }
    if args.refreshes > 0 && !matches!(args.protocol, ClientProtocol::Redis) {
        return Err(CliError::Usage("--refreshes needs --protocol redis".to_owned()));
    }
    let region_count = u64::from(args.regions);
    let reads_per_s =
        args.reads.unwrap_or((args.sessions / region_count).div_ceil(SECONDS_BETWEEN_SESSION_READS_DEFAULT));
    let (request_costs, reads_per_write, write_bytes) = match args.protocol {
        ClientProtocol::Grpc => (GRPC_COSTS, READS_PER_WRITE_DEFAULT, WRITE_BYTES_DEFAULT),
        ClientProtocol::Http => (HTTP_COSTS, READS_PER_WRITE_DEFAULT, WRITE_BYTES_DEFAULT),
        // Redis session libraries extend the TTL or save the whole session after every read.
        ClientProtocol::Redis => (REDIS_COSTS, 1, args.session_bytes),
    };
    let workload = ExpectedWorkload {
        session_count: args.sessions,
        bytes_per_session: args.session_bytes,
        user_count: args.users.unwrap_or(args.sessions),
        has_session_limit: args.session_limit,
        tombstone_count: args.tombstones.unwrap_or_else(|| estimate_tombstone_count(args)),
        request_costs,
        rates: RequestRates {
            reads: reads_per_s,
            refreshes: args.refreshes,
            writes: args.writes.unwrap_or(reads_per_s.div_ceil(reads_per_write)),
            logins: args.logins,
            logouts: args.logouts,
        },
        changed_bytes_per_write: args.write_bytes.unwrap_or(write_bytes),
        region_count,
    };
    let machine = MachineSpec { cpu_cores: args.cores.into(), memory_bytes: args.memory };
    let estimate = match args.nodes {
        Some(nodes) => Some(estimate_for_node_count(nodes.into(), &workload, &machine)),
        None => estimate_smallest_cluster(&workload, &machine),
    };
    let estimate = estimate.ok_or_else(|| {
        CliError::Other(
            "this workload needs more than 1,000 such machines per region; choose larger machines".to_owned(),
        )
    })?;
    output.print_table(&build_estimate_table(&estimate, &workload, &machine));
    if machine.cpu_cores > USEFUL_CORES_MAX {
        output.print_note(format!("the estimate counts only {USEFUL_CORES_MAX} cores per node"));
    }
    if !estimate.fits(&machine) {
        output.print_note(
            "these nodes lack CPU or memory for this workload; omit --nodes to get a recommendation",
        );
    }
    let SizingEstimate {
        nodes_per_region,
        cpu_utilization_with_one_node_down,
        cache_bytes_per_node,
        tombstone_memory_bytes_per_node,
        disk_bytes_per_node,
        wan_bytes_per_s,
    } = estimate;
    output.print_json(&json!({
        "nodes_per_region": nodes_per_region,
        "cpu_if_one_is_lost": (cpu_utilization_with_one_node_down * 1_000.0).round() / 1_000.0,
        "record_bytes_per_node": cache_bytes_per_node,
        "tombstone_memory_bytes_per_node": tombstone_memory_bytes_per_node,
        "disk_bytes_per_node": disk_bytes_per_node,
        "wan_bytes_per_second_and_region": wan_bytes_per_s,
    }));
    Ok(())
}

fn estimate_tombstone_count(args: &SizeArgs) -> u64 {
    // A native session's tombstone goes at its absolute deadline, which is usually within a day.
    let days_per_logout =
        if matches!(args.protocol, ClientProtocol::Redis) { RECORD_DAYS_PER_REDIS_LOGOUT } else { 0 };
    let record_days_per_s = args
        .logins
        .saturating_mul(RECORD_DAYS_PER_LOGIN)
        .saturating_add(args.logouts.saturating_mul(days_per_logout));
    record_days_per_s.saturating_mul(PEAK_SECONDS_PER_DAY * u64::from(args.regions))
}

fn build_estimate_table(
    estimate: &SizingEstimate,
    workload: &ExpectedWorkload,
    machine: &MachineSpec,
) -> Table {
    let mut table = Table::new(["PER REGION", "", ""]);
    let machines = format!("{} cores, {} each", machine.cpu_cores, format_byte_size(machine.memory_bytes));
    table.add_row(["nodes".to_owned(), estimate.nodes_per_region.to_string(), machines]);
    let cpu_note = format!(
        "at {} reads and {} writes per second, with one node down",
        workload.rates.reads, workload.rates.writes
    );
    table.add_row([
        "CPU per node".to_owned(),
        format!("{:.0}%", estimate.cpu_utilization_with_one_node_down * 100.0),
        cpu_note,
    ]);
    let cache_note =
        format!("with {REPLICAS_PER_REGION} replicas per region; a node needs about twice this much RAM");
    table.add_row(["cache per node".to_owned(), format_byte_size(estimate.cache_bytes_per_node), cache_note]);
    if workload.tombstone_count > 0 {
        let memory = format_byte_size(estimate.tombstone_memory_bytes_per_node);
        table.add_row(["tombstones".to_owned(), memory, "of additional RAM per node".to_owned()]);
    }
    let disk = "including the log and headroom for compaction".to_owned();
    table.add_row(["disk per node".to_owned(), format_byte_size(estimate.disk_bytes_per_node), disk]);
    let wan_note = "upper bound, sent to all other regions combined".to_owned();
    table.add_row([
        "WAN traffic".to_owned(),
        format!("{}/s", format_byte_size(estimate.wan_bytes_per_s)),
        wan_note,
    ]);
    table
}
