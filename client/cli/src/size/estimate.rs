//! Estimates a cluster's resource needs from the measured cost of each request and session.
//! This module is pure: it uses no clock, randomness or I/O.

use super::unit_costs::{
    RequestCosts, SESSION_DISK_OVERHEAD_BYTES, SESSION_MEMORY_OVERHEAD_BYTES, TOMBSTONE_DISK_BYTES,
    TOMBSTONE_MEMORY_BYTES, WAN_OVERHEAD_BYTES_PER_WRITE,
};

/// The default number of replicas of each partition in a region.
pub(super) const REPLICAS_PER_REGION: u64 = 3;

/// The highest acceptable CPU utilization of a node while another node in its region is down.
const CPU_UTILIZATION_MAX: f64 = 0.6;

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
    pub(super) tombstone_count: u64,
    pub(super) request_costs: RequestCosts,
    /// Reads per second in each region.
    pub(super) reads_per_s: u64,
    /// Writes per second in each region.
    pub(super) writes_per_s: u64,
    pub(super) changed_bytes_per_write: u64,
    pub(super) region_count: u64,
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
    /// The CPU utilization of each node while one node of the region is down, as a fraction of its cores.
    pub(super) cpu_utilization_with_one_node_down: f64,
    /// The cache memory that each node needs for sessions, in bytes.
    pub(super) cache_bytes_per_node: u64,
    /// The memory that each node needs for tombstones, in bytes. It is not part of the cache.
    pub(super) tombstone_memory_bytes_per_node: u64,
    pub(super) disk_bytes_per_node: u64,
    /// The traffic from one region to all other regions combined, in bytes per second.
    pub(super) wan_bytes_per_s: u64,
}

/// Returns the estimate with the fewest nodes that can handle the workload, or `None` if each region would
/// need more than `NODES_PER_REGION_MAX` nodes.
pub(super) fn estimate_smallest_cluster(
    workload: &ExpectedWorkload,
    machine: &MachineSpec,
) -> Option<SizingEstimate> {
    let data_bytes_max = machine.memory_bytes.saturating_sub(NON_SESSION_MEMORY_BYTES);
    let fits = |plan: &SizingEstimate| {
        let data_bytes =
            plan.cache_bytes_per_node.saturating_mul(2).saturating_add(plan.tombstone_memory_bytes_per_node);
        plan.cpu_utilization_with_one_node_down <= CPU_UTILIZATION_MAX && data_bytes <= data_bytes_max
    };
    (REPLICAS_PER_REGION..=NODES_PER_REGION_MAX)
        .map(|nodes| estimate_for_node_count(nodes, workload, machine))
        .find(fits)
}

fn estimate_for_node_count(
    nodes_per_region: u64,
    workload: &ExpectedWorkload,
    machine: &MachineSpec,
) -> SizingEstimate {
    // All regions have the same write rate, and a region's replicas apply every region's writes.
    let costs = &workload.request_costs;
    let write_us = costs.local_write_us + (workload.region_count - 1) as f64 * costs.remote_write_us;
    let cpu_us = workload.reads_per_s as f64 * costs.read_us + workload.writes_per_s as f64 * write_us;
    let bytes_per_node = |count: u64, bytes_each: u64| {
        let region_bytes =
            (u128::from(count) * u128::from(bytes_each)).saturating_mul(REPLICAS_PER_REGION.into());
        u64::try_from(region_bytes.div_ceil(nodes_per_region.into())).unwrap_or(u64::MAX)
    };
    let session_bytes_per_node = |overhead_bytes: u64| {
        bytes_per_node(workload.session_count, workload.bytes_per_session.saturating_add(overhead_bytes))
    };
    let wan = workload
        .writes_per_s
        .saturating_mul(workload.changed_bytes_per_write.saturating_add(WAN_OVERHEAD_BYTES_PER_WRITE));
    SizingEstimate {
        nodes_per_region,
        cpu_utilization_with_one_node_down: cpu_us
            / 1e6
            / ((nodes_per_region - 1) * machine.cpu_cores) as f64,
        cache_bytes_per_node: session_bytes_per_node(SESSION_MEMORY_OVERHEAD_BYTES),
        tombstone_memory_bytes_per_node: bytes_per_node(workload.tombstone_count, TOMBSTONE_MEMORY_BYTES),
        disk_bytes_per_node: session_bytes_per_node(SESSION_DISK_OVERHEAD_BYTES)
            .saturating_add(bytes_per_node(workload.tombstone_count, TOMBSTONE_DISK_BYTES))
            .saturating_mul(DATA_COPIES_ON_DISK)
            .saturating_add(REPLICATION_LOG_DISK_BYTES),
        wan_bytes_per_s: wan.saturating_mul(workload.region_count - 1),
    }
}

#[cfg(test)]
mod tests {
    use super::super::unit_costs::{GRPC_COSTS, REDIS_COSTS};
    use super::*;

    const MACHINE: MachineSpec = MachineSpec { cpu_cores: 4, memory_bytes: 16 << 30 };

    fn three_region_workload(session_count: u64, reads_per_s: u64, writes_per_s: u64) -> ExpectedWorkload {
        ExpectedWorkload {
            session_count,
            bytes_per_session: 512,
            tombstone_count: 0,
            request_costs: GRPC_COSTS,
            reads_per_s,
            writes_per_s,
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
    fn redis_writes_need_more_nodes_than_grpc_writes() {
        let node_counts = [GRPC_COSTS, REDIS_COSTS].map(|request_costs| {
            let workload = ExpectedWorkload { request_costs, ..three_region_workload(100_000, 0, 20_000) };
            estimate_smallest_cluster(&workload, &MACHINE).unwrap().nodes_per_region
        });
        assert_eq!(node_counts, [3, 4]);
    }
}
