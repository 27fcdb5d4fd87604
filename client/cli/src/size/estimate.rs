//! Estimates a cluster's resource needs from the measured cost of each request and session.
//! This module is pure: it uses no clock, randomness or I/O.

use super::unit_costs::{
    LIST_MEMORY_BYTES, REMOTE_WRITE_US, RequestCosts, SESSION_DISK_OVERHEAD_BYTES,
    SESSION_MEMORY_OVERHEAD_BYTES, TOMBSTONE_DISK_BYTES, TOMBSTONE_MEMORY_BYTES,
    WAN_OVERHEAD_BYTES_PER_WRITE,
};

/// The default number of replicas of each partition in a region.
pub(super) const REPLICAS_PER_REGION: u64 = 3;

/// The highest acceptable CPU utilization of a node while another node in its region is down.
const CPU_UTILIZATION_MAX: f64 = 0.6;

/// A single task runs all forwarded commands, and one lock guards replication, so further cores add little.
pub(super) const USEFUL_CORES_MAX: u64 = 8;

/// The memory that a node needs for everything except cached sessions, in bytes. The estimate gives half of
/// the machine's remaining memory to the session cache.
const NON_SESSION_MEMORY_BYTES: u64 = 256 << 20;

/// The number of copies of the data that must fit on disk. Outdated entries double it before a compaction starts, and a
/// repair or a migration writes a new database before it frees the old one.
const DATA_COPIES_ON_DISK: u64 = 4;

/// The default size of the replication log on disk.
const REPLICATION_LOG_DISK_BYTES: u64 = 256 << 20;

/// The largest number of nodes per region that an estimate considers.
const NODES_PER_REGION_MAX: u64 = 1_000;

/// The data volume and request rates that a cluster must handle.
pub(super) struct ExpectedWorkload {
    pub(super) session_count: u64,
    pub(super) bytes_per_session: u64,
    /// The number of sessions that have a user.
    pub(super) user_count: u64,
    pub(super) has_session_limit: bool,
    pub(super) tombstone_count: u64,
    pub(super) request_costs: RequestCosts,
    pub(super) rates: RequestRates,
    pub(super) changed_bytes_per_write: u64,
    pub(super) region_count: u64,
}

/// The requests per second in each region.
#[derive(Default)]
pub(super) struct RequestRates {
    pub(super) reads: u64,
    pub(super) refreshes: u64,
    pub(super) writes: u64,
    pub(super) logins: u64,
    pub(super) logouts: u64,
}

/// The hardware of one node.
pub(super) struct MachineSpec {
    pub(super) cpu_cores: u64,
    pub(super) memory_bytes: u64,
}

/// The estimated number of nodes and resource usage for each region.
#[derive(Debug, PartialEq)]
pub(super) struct SizingEstimate {
    pub(super) nodes_per_region: u64,
    /// The CPU utilization of each node while one node of the region is down, as a fraction of its useful cores.
    pub(super) cpu_utilization_with_one_node_down: f64,
    /// The cache memory that each node needs for sessions, in bytes.
    pub(super) cache_bytes_per_node: u64,
    /// The memory that each node needs for tombstones, in bytes. It is not part of the cache.
    pub(super) tombstone_memory_bytes_per_node: u64,
    pub(super) disk_bytes_per_node: u64,
    /// The traffic from one region to all other regions combined, in bytes per second.
    pub(super) wan_bytes_per_s: u64,
}

impl SizingEstimate {
    /// Returns whether the machine has the recommended headroom.
    pub(super) fn fits(&self, machine: &MachineSpec) -> bool {
        let data_bytes =
            self.cache_bytes_per_node.saturating_mul(2).saturating_add(self.tombstone_memory_bytes_per_node);
        self.cpu_utilization_with_one_node_down <= CPU_UTILIZATION_MAX
            && data_bytes <= machine.memory_bytes.saturating_sub(NON_SESSION_MEMORY_BYTES)
    }
}

/// Returns the estimate with the fewest nodes that can handle the workload, or `None` if each region would
/// need more than `NODES_PER_REGION_MAX` nodes.
pub(super) fn estimate_smallest_cluster(
    workload: &ExpectedWorkload,
    machine: &MachineSpec,
) -> Option<SizingEstimate> {
    (REPLICAS_PER_REGION..=NODES_PER_REGION_MAX)
        .map(|nodes| estimate_for_node_count(nodes, workload, machine))
        .find(|estimate| estimate.fits(machine))
}

pub(super) fn estimate_for_node_count(
    nodes_per_region: u64,
    workload: &ExpectedWorkload,
    machine: &MachineSpec,
) -> SizingEstimate {
    let bytes_per_node = |count: u64, bytes_each: u64, copies: u64| {
        let region_bytes = (u128::from(count) * u128::from(bytes_each)).saturating_mul(copies.into());
        u64::try_from(region_bytes.div_ceil(nodes_per_region.into())).unwrap_or(u64::MAX)
    };
    let session_bytes = |overhead_bytes: u64| {
        let bytes_each = workload.bytes_per_session.saturating_add(overhead_bytes);
        bytes_per_node(workload.session_count, bytes_each, REPLICAS_PER_REGION)
    };
    let tombstone_bytes =
        |bytes_each| bytes_per_node(workload.tombstone_count, bytes_each, REPLICAS_PER_REGION);
    let list_bytes = |copies| bytes_per_node(workload.user_count, LIST_MEMORY_BYTES, copies);
    // The disk cost of a session includes a list with the usual number of copies.
    let extra_list_copies =
        if workload.has_session_limit { nodes_per_region - REPLICAS_PER_REGION } else { 0 };
    let RequestRates { refreshes, writes, logins, logouts, .. } = workload.rates;
    let traffic =
        |rate: u64, bytes: u64| rate.saturating_mul(bytes.saturating_add(WAN_OVERHEAD_BYTES_PER_WRITE));
    let wan_bytes = [
        traffic(writes, workload.changed_bytes_per_write),
        traffic(logins, workload.bytes_per_session.saturating_add(LIST_MEMORY_BYTES)),
        traffic(logouts, LIST_MEMORY_BYTES),
        traffic(refreshes, 0),
    ];
    SizingEstimate {
        nodes_per_region,
        cpu_utilization_with_one_node_down: region_cores(nodes_per_region, workload)
            / ((nodes_per_region - 1) * machine.cpu_cores.min(USEFUL_CORES_MAX)) as f64,
        cache_bytes_per_node: session_bytes(SESSION_MEMORY_OVERHEAD_BYTES)
            .saturating_add(list_bytes(REPLICAS_PER_REGION + extra_list_copies)),
        tombstone_memory_bytes_per_node: tombstone_bytes(TOMBSTONE_MEMORY_BYTES),
        disk_bytes_per_node: session_bytes(SESSION_DISK_OVERHEAD_BYTES)
            .saturating_add(tombstone_bytes(TOMBSTONE_DISK_BYTES))
            .saturating_add(list_bytes(extra_list_copies))
            .saturating_mul(DATA_COPIES_ON_DISK)
            .saturating_add(REPLICATION_LOG_DISK_BYTES),
        wan_bytes_per_s: wan_bytes
            .into_iter()
            .fold(0, u64::saturating_add)
            .saturating_mul(workload.region_count - 1),
    }
}

/// Returns the CPU that all nodes of one region use together.
fn region_cores(node_count: u64, workload: &ExpectedWorkload) -> f64 {
    let costs = &workload.request_costs;
    let RequestRates { reads, refreshes, writes, logins, logouts } = workload.rates;
    let [reads, refreshes, writes, logins, logouts] =
        [reads, refreshes, writes, logins, logouts].map(|it| it as f64);
    let share_of_other_nodes = 1.0 - REPLICAS_PER_REGION as f64 / node_count as f64;
    let overhead_us = (reads + refreshes + writes + logins + logouts)
        * (costs.mixing_us + share_of_other_nodes * costs.spreading_us);
    let local_us = reads * costs.read_us
        + refreshes * costs.refresh_us
        + writes * costs.write_us
        + logins * costs.login_us
        + logouts * costs.logout_us;
    // All regions have the same rates, and a region's replicas apply every region's writes. Lists are records too.
    let list_writes = logins + logouts;
    let remote_writes = (workload.region_count - 1) as f64 * (refreshes + writes + 2.0 * list_writes);
    let extra_list_replicas = if workload.has_session_limit { node_count - REPLICAS_PER_REGION } else { 0 };
    let extra_list_writes =
        list_writes * (workload.region_count * extra_list_replicas) as f64 / REPLICAS_PER_REGION as f64;
    (local_us + overhead_us + (remote_writes + extra_list_writes) * REMOTE_WRITE_US) / 1e6
}

#[cfg(test)]
mod tests {
    use super::super::unit_costs::{GRPC_COSTS, REDIS_COSTS};
    use super::*;

    const MACHINE: MachineSpec = MachineSpec { cpu_cores: 4, memory_bytes: 16 << 30 };

    fn three_region_workload(session_count: u64, reads: u64, writes: u64) -> ExpectedWorkload {
        ExpectedWorkload {
            session_count,
            bytes_per_session: 512,
            user_count: session_count,
            has_session_limit: false,
            tombstone_count: 0,
            request_costs: GRPC_COSTS,
            rates: RequestRates { reads, writes, ..RequestRates::default() },
            changed_bytes_per_write: 20,
            region_count: 3,
        }
    }

    #[test]
    fn node_count_is_set_by_replicas_memory_or_cpu() {
        let small = estimate_smallest_cluster(&three_region_workload(100_000, 1_000, 100), &MACHINE).unwrap();
        assert_eq!((small.nodes_per_region, small.cache_bytes_per_node), (3, 100_000 * 924));
        assert_eq!(small.wan_bytes_per_s, 100 * 123 * 2);
        let by_memory =
            estimate_smallest_cluster(&three_region_workload(100_000_000, 1_000, 100), &MACHINE).unwrap();
        assert!(
            by_memory.nodes_per_region > 20 && by_memory.cache_bytes_per_node <= 8 << 30,
            "{by_memory:?}"
        );
        let by_cpu =
            estimate_smallest_cluster(&three_region_workload(100_000, 1_000_000, 100), &MACHINE).unwrap();
        assert!(
            by_cpu.nodes_per_region > 5 && by_cpu.cpu_utilization_with_one_node_down <= 0.6,
            "{by_cpu:?}"
        );
    }

    #[test]
    fn very_large_machines_replace_no_nodes() {
        let workload = three_region_workload(100_000, 2_000_000, 100);
        let machine = |cpu_cores| MachineSpec { cpu_cores, ..MACHINE };
        assert_eq!(
            estimate_smallest_cluster(&workload, &machine(64)),
            estimate_smallest_cluster(&workload, &machine(8))
        );
        assert!(!estimate_for_node_count(3, &workload, &machine(64)).fits(&machine(64)));
    }

    #[test]
    fn returns_none_if_no_node_count_is_enough() {
        assert_eq!(
            estimate_smallest_cluster(&three_region_workload(u64::MAX, u64::MAX, u64::MAX), &MACHINE),
            None
        );
        assert_eq!(
            estimate_smallest_cluster(
                &three_region_workload(1, 1, 1),
                &MachineSpec { cpu_cores: 1, memory_bytes: 0 }
            ),
            None
        );
    }

    #[test]
    fn tombstones_need_disk_and_memory_but_no_cache() {
        let estimate = |tombstone_count| {
            let workload = ExpectedWorkload { tombstone_count, ..three_region_workload(100_000, 1_000, 100) };
            estimate_smallest_cluster(&workload, &MACHINE)
        };
        let without = estimate(0).unwrap();
        let with = estimate(1_000_000).unwrap();
        assert_eq!(with.cache_bytes_per_node, without.cache_bytes_per_node);
        assert_eq!(with.tombstone_memory_bytes_per_node, 49_000_000);
        assert_eq!(with.disk_bytes_per_node - without.disk_bytes_per_node, 632_000_000);
        assert_eq!(estimate(1_000_000_000).unwrap().nodes_per_region, 9);
        assert_eq!(estimate(u64::MAX), None);
    }

    #[test]
    fn forwarding_makes_redis_scale_less_than_routing() {
        let growth = [GRPC_COSTS, REDIS_COSTS].map(|request_costs| {
            let workload =
                ExpectedWorkload { request_costs, ..three_region_workload(100_000, 20_000, 2_000) };
            region_cores(12, &workload) / region_cores(3, &workload)
        });
        assert!(1.0 <= growth[0] && growth[0] < growth[1], "{growth:?}");
    }

    #[test]
    fn session_limit_puts_every_list_on_every_node() {
        let estimate = |has_session_limit| {
            let rates = RequestRates { logins: 1_000, ..RequestRates::default() };
            let workload =
                ExpectedWorkload { has_session_limit, rates, ..three_region_workload(1_200, 0, 0) };
            estimate_for_node_count(12, &workload, &MACHINE)
        };
        let [without, with] = [false, true].map(estimate);
        assert_eq!(with.cache_bytes_per_node - without.cache_bytes_per_node, 900 * LIST_MEMORY_BYTES);
        assert!(with.cpu_utilization_with_one_node_down > without.cpu_utilization_with_one_node_down);
    }
}
