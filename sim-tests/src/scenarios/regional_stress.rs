//! All disks of a region stall or fail together, as they do when their storage network fails.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Fault, NodeId, Plan, SimulationDetailLevel};

pub(super) const STALLED_REGION: Scenario = Scenario {
    name: "redis-stalled-region",
    description: "All disks of a region stall for 40 s. Its nodes must stay ready, and lose no write.",
    plan_source: PlanSource::Generated(stall_one_region),
};

pub(super) const ALL_DISKS_FAIL: Scenario = Scenario {
    name: "redis-all-disks-fail",
    description: "All disks stall, and then fill up or fail. The nodes restart, and must lose no write.",
    plan_source: PlanSource::Generated(fail_all_disks),
};

fn stall_one_region(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(STALLED_REGION.name, seed, level);
    let node_count = builder.pick_either_at_random(3, 5);
    builder.use_one_large_and_one_small_region(node_count, 3);
    builder.cluster_shape_mut().cache_bytes_max = 64 << 20;
    builder.add_background_workload();
    let start_ms = builder.random_in_range(8_000..12_000);
    for node in (0..node_count).map(NodeId) {
        builder
            .begin_step_at_ms(start_ms)
            .ending_at_ms(start_ms + 40_000)
            .inject_fault(Fault::SlowDisk { node, by_ms: 40_000 });
    }
    builder.build()
}

fn fail_all_disks(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(ALL_DISKS_FAIL.name, seed, level);
    builder.use_one_large_and_one_small_region(3, 3);
    builder.add_background_workload();
    let start_ms = builder.random_in_range(8_000..12_000);
    let is_full = builder.pick_either_at_random(true, false);
    for node in (0..4).map(NodeId) {
        // The stall keeps the acknowledged writes in memory until the failure.
        let stall = Fault::SlowDisk { node, by_ms: 16_000 };
        builder.begin_step_at_ms(start_ms).ending_at_ms(start_ms + 16_000).inject_fault(stall);
        let failure = if is_full { Fault::DiskFull { node } } else { Fault::DiskError { node } };
        builder.begin_step_at_ms(start_ms + 15_000).ending_at_ms(start_ms + 22_000).inject_fault(failure);
    }
    builder.build()
}
