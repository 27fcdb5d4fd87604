//! Redis clients use a region that has more nodes than replicas, so that some nodes forward commands.
//!
//! Only one node at a time loses power or is paused, so the region must behave like a single Redis server
//! throughout.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "redis-failover",
    description: "The four nodes of a region crash and pause in turn. Redis commands must stay atomic and lose \
               no writes.",
    plan_source: PlanSource::Generated(build_plan),
};

const NODE_COUNT: u16 = 4;
const REPLICAS_PER_REGION: u32 = 3;
const FAULT_COUNT: u64 = 9;
const TIME_BETWEEN_FAULT_STARTS_MS: u64 = 6_000;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    builder.use_one_large_and_one_small_region(NODE_COUNT, REPLICAS_PER_REGION);
    builder.add_background_workload();
    for number in 0..FAULT_COUNT {
        let start_ms = 3_000 + number * TIME_BETWEEN_FAULT_STARTS_MS;
        let end_ms = start_ms + builder.random_in_range(1_200..2_500);
        let node = builder.random_node_in_region(0);
        let fault = match number % 3 {
            0 => Fault::PowerLoss { node, torn: false },
            1 => Fault::Pause { node },
            _ => {
                let partition_mode = builder.random_network_partition_mode();
                builder.pick_either_at_random(
                    Fault::RegionCut { region: 0, cut: partition_mode },
                    Fault::Pause { node },
                )
            }
        };
        builder.begin_step_at_ms(start_ms).ending_at_ms(end_ms).inject_fault(fault);
    }
    builder.build()
}
