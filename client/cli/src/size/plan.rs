//! PURE. Estimates resources from measured unit costs, which docs/deploy/sizing.md also lists.

/// Replicas of a partition in a region, by default.
pub(super) const REPLICAS: u64 = 3;

/// CPU time of a node for a read.
const READ_US: f64 = 10.5;

/// CPU time of the node that takes a write.
const WRITE_US: f64 = 13.1;

/// CPU time of each other replica that applies it.
const APPLY_US: f64 = 17.2;

/// The cache entries of a logged-in session and its user, less the session's names and values.
const SESSION_MEMORY_BYTES: u64 = 394;

/// What it takes on the disk beyond them.
const SESSION_DISK_BYTES: u64 = 823;

/// What a write that is sent alone takes on the way to another region beyond what it changes.
const WRITE_WAN_BYTES: u64 = 106;

/// A node can be busy by so much when another one of its region is lost.
const CPU_MAX: f64 = 0.6;

/// Memory of a node that is not for sessions; of the rest half is.
const BESIDE_RECORDS_BYTES: u64 = 256 << 20;

/// A compaction copies the data before it gives the old copy's space back.
const DISK_COPIES: u64 = 2;

/// The replication log, by default.
const LOG_BYTES: u64 = 256 << 20;

/// Nodes of one region.
const NODES_MAX: u64 = 1_000;

/// What a cluster is to carry.
pub(super) struct Load {
    pub(super) sessions: u64,
    pub(super) session_bytes: u64,
    /// A second, in each region.
    pub(super) reads: u64,
    /// A second, in each region.
    pub(super) writes: u64,
    pub(super) write_bytes: u64,
    pub(super) regions: u64,
}

/// One node's.
pub(super) struct Machine {
    pub(super) cores: u64,
    pub(super) memory_bytes: u64,
}

/// What each region needs.
#[derive(Debug, PartialEq)]
pub(super) struct Plan {
    pub(super) nodes: u64,
    /// The busy part of a node's cores while another one is lost.
    pub(super) cpu: f64,
    /// Memory of each node for sessions.
    pub(super) record_bytes: u64,
    pub(super) disk_bytes: u64,
    /// A second, to all other regions.
    pub(super) wan_bytes: u64,
}

/// The fewest nodes that carry a load; none if there are too many.
pub(super) fn plan(load: &Load, machine: &Machine) -> Option<Plan> {
    let record_bytes_max = machine.memory_bytes.saturating_sub(BESIDE_RECORDS_BYTES) / 2;
    let fits = |plan: &Plan| plan.cpu <= CPU_MAX && plan.record_bytes <= record_bytes_max;
    (REPLICAS..=NODES_MAX).map(|nodes| with(nodes, load, machine)).find(fits)
}

fn with(nodes: u64, load: &Load, machine: &Machine) -> Plan {
    // Each replica but the one that takes a write applies it, and so do all replicas in the other regions.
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
