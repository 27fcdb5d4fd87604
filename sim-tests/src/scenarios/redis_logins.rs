//! Global logouts of Redis sessions whose user has left, was replaced, or is known only from Spring's index.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Fault, Plan, SimulationDetailLevel};

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "redis-logins",
    description: "Users leave, replace and rename Redis sessions. A global logout must end exactly its user's sessions.",
    plan_source: PlanSource::Generated(build_plan),
};

const NODE_COUNT: u16 = 4;
const REPLICAS_PER_REGION: u32 = 3;
const WEB_USERS_PER_REGION: u16 = 3;
const FAULT_COUNT: u64 = 9;
const TIME_BETWEEN_FAULT_STARTS_MS: u64 = 6_000;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    builder.use_one_large_and_one_small_region(NODE_COUNT, REPLICAS_PER_REGION);
    builder.cluster_shape_mut().redis_web_users_per_region = WEB_USERS_PER_REGION;
    builder.add_background_workload();
    for number in 0..FAULT_COUNT {
        let start_ms = 3_000 + number * TIME_BETWEEN_FAULT_STARTS_MS;
        let end_ms = start_ms + builder.random_in_range(1_200..2_500);
        // These faults lose no acknowledged logout.
        let fault = match number % 3 {
            0 => Fault::Pause { node: builder.random_node_in_region(0) },
            _ => Fault::RegionCut { region: 0, cut: builder.random_network_partition_mode() },
        };
        builder.begin_step_at_ms(start_ms).ending_at_ms(end_ms).inject_fault(fault);
    }
    builder.build()
}
