//! All disks of a region stall together, as they do when their storage network fails.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Fault, NodeId, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "redis-stalled-region",
    description: "All disks of a region stall for 40 s. Its nodes must stay ready, and lose no write.",
    plan_source: PlanSource::Generated(build_plan),
};

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    let node_count = builder.pick_either_at_random(3, 5);
    builder.use_one_large_and_one_small_region(node_count, 3);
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
