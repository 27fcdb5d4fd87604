//! Estimates resources from measured unit costs, which docs/deploy/sizing.md also lists. This module is pure:
//! it uses no clock, randomness or I/O.

/// The default number of replicas of each partition in a region.
pub(super) const REPLICAS: u64 = 3;

/// The CPU time that a node spends on one read, in microseconds.
const READ_US: f64 = 10.5;

/// The CPU time of one write on the node that accepts it, in microseconds.
const WRITE_US: f64 = 13.1;

/// The CPU time of applying one replicated write on each other replica, in microseconds.
const APPLY_US: f64 = 17.2;

/// The cache memory used by a logged-in session and its principal record, excluding attribute names and
/// values.
const SESSION_MEMORY_BYTES: u64 = 394;

/// The disk space used by a session, excluding attribute names and values.
const SESSION_DISK_BYTES: u64 = 823;

/// The bytes that an unbatched write sends to each other region, excluding the changed data.
const WRITE_WAN_BYTES: u64 = 106;

/// The highest acceptable CPU utilization of a node while another node in its region is down.
const CPU_MAX: f64 = 0.6;

/// The memory that a node needs for purposes other than sessions. Half of the remaining memory is available
/// for the cache.
const BESIDE_RECORDS_BYTES: u64 = 256 << 20;

/// The number of copies of the data that must fit on disk. Compaction writes a new copy before it frees the
/// old one.
const DISK_COPIES: u64 = 2;

/// The default size of the replication log on disk.
const LOG_BYTES: u64 = 256 << 20;

/// The largest number of nodes per region that an estimate considers.
const NODES_MAX: u64 = 1_000;

/// The data volume and request rates that a cluster must handle.
pub(super) struct Load {
    pub(super) sessions: u64,
    pub(super) session_bytes: u64,
    /// Reads per second in each region.
    pub(super) reads: u64,
    /// Writes per second in each region.
    pub(super) writes: u64,
    pub(super) write_bytes: u64,
    pub(super) regions: u64,
}

/// The hardware of one node.
pub(super) struct Machine {
    pub(super) cores: u64,
    pub(super) memory_bytes: u64,
}

/// The estimated number of nodes and resource usage for each region.
#[derive(Debug, PartialEq)]
pub(super) struct Plan {
    pub(super) nodes: u64,
    /// The CPU utilization of each node while one node of the region is down, as a fraction of its cores.
    pub(super) cpu: f64,
    /// The cache memory that each node needs for sessions, in bytes.
    pub(super) record_bytes: u64,
    pub(super) disk_bytes: u64,
    /// The traffic from one region to all other regions combined, in bytes per second.
    pub(super) wan_bytes: u64,
}

/// Returns the estimate with the fewest nodes that can handle the workload, or `None` if it needs more than
/// `NODES_MAX` per region.
pub(super) fn plan(load: &Load, machine: &Machine) -> Option<Plan> {
    let record_bytes_max = machine.memory_bytes.saturating_sub(BESIDE_RECORDS_BYTES) / 2;
    let fits = |plan: &Plan| plan.cpu <= CPU_MAX && plan.record_bytes <= record_bytes_max;
    (REPLICAS..=NODES_MAX).map(|nodes| with(nodes, load, machine)).find(fits)
}

fn with(nodes: u64, load: &Load, machine: &Machine) -> Plan {
    // All regions have the same write rate, so a region's replicas apply every region's writes. Subtract the
    // replica that accepts each local write, which `WRITE_CPU_US` covers.
    let applied = load.writes as f64 * (load.regions * REPLICAS - 1) as f64;
    let cpu_us = load.reads as f64 * READ_US + load.writes as f64 * WRITE_US + applied * APPLY_US;
    let held = |bytes: u64| {
        let of_region = u128::from(load.sessions)
            * u128::from(load.session_bytes.saturating_add(bytes))
            * u128::from(REPLICAS);
        u64::try_from(of_region.div_ceil(nodes.into())).unwrap_or(u64::MAX)
    };
    let wan = load.writes.saturating_mul(load.write_bytes.saturating_add(WRITE_WAN_BYTES));
    Plan {
        nodes,
        cpu: cpu_us / 1e6 / ((nodes - 1) * machine.cores) as f64,
        record_bytes: held(SESSION_MEMORY_BYTES),
        disk_bytes: held(SESSION_DISK_BYTES).saturating_mul(DISK_COPIES).saturating_add(LOG_BYTES),
        wan_bytes: wan.saturating_mul(load.regions - 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE: Machine = Machine { cores: 4, memory_bytes: 16 << 30 };

    fn load(sessions: u64, reads: u64, writes: u64) -> Load {
        Load { sessions, session_bytes: 512, reads, writes, write_bytes: 20, regions: 3 }
    }

    #[test]
    fn a_small_site_needs_the_replicas_and_a_large_one_what_memory_or_cpu_ask_for() {
        let small = plan(&load(100_000, 1_000, 100), &MACHINE).unwrap();
        assert_eq!((small.nodes, small.record_bytes), (3, 100_000 * 906));
        assert_eq!(small.wan_bytes, 100 * 126 * 2);
        let by_memory = plan(&load(100_000_000, 1_000, 100), &MACHINE).unwrap();
        assert!(by_memory.nodes > 20 && by_memory.record_bytes <= 8 << 30, "{by_memory:?}");
        let by_cpu = plan(&load(100_000, 1_000_000, 100), &MACHINE).unwrap();
        assert!(by_cpu.nodes > 5 && by_cpu.cpu <= 0.6, "{by_cpu:?}");
    }

    #[test]
    fn what_no_region_of_such_machines_carries_is_told() {
        assert_eq!(plan(&load(u64::MAX, u64::MAX, u64::MAX), &MACHINE), None);
        assert_eq!(plan(&load(1, 1, 1), &Machine { cores: 1, memory_bytes: 0 }), None);
    }

    #[test]
    fn the_page_has_the_same_figures() {
        let page = sojourn_docs::Page::read("docs/deploy/sizing.md").unwrap();
        let told: Vec<f64> = page
            .table("Unit costs")
            .iter()
            .filter_map(|row| row[1].split(' ').next()?.parse().ok())
            .collect();
        let reckoned = [SESSION_MEMORY_BYTES, SESSION_DISK_BYTES, WRITE_WAN_BYTES].map(|bytes| bytes as f64);
        assert_eq!(told, [[READ_US, WRITE_US, APPLY_US], reckoned].concat());
    }
}
