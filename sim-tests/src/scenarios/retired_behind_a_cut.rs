//! A node is drained and removed while a network partition isolates it.
//!
//! Clients in the node's region can still reach it, so it has writes that no other node has. The node does
//! not learn that it was drained until the partition heals, and the other nodes serve its partitions in the
//! meantime. The node may be removed only after the other nodes have received its writes.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "retired-behind-a-cut",
    description: "Nodes are drained while partitioned, then removed. Writes that only they had must survive.",
    plan_source: PlanSource::Generated(build_plan),
};

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    let region = builder.random_region();
    let remote_region = builder.random_other_region(region);
    builder.add_background_workload();
    for (region, from_ms) in [(region, 6_000), (remote_region, 30_000)] {
        let node = builder.random_node_in_region(region);
        let partition_mode = builder.random_network_partition_mode();
        let drained_ms = from_ms + builder.random_in_range(2_000..4_000);
        builder
            .begin_step_at_ms(from_ms)
            .with_random_duration_s(6..9)
            .inject_fault(Fault::Partition { left: vec![node], cut: partition_mode });
        builder
            .begin_step_at_ms(drained_ms)
            .with_random_duration_s(18..20)
            .inject_fault(Fault::RetireNode { node });
    }
    builder.build()
}
