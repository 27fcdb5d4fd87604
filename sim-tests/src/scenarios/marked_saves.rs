//! A node reads the first attempt of a save after another one has applied its retry and later saves.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Fault, NetworkPartitionMode, Plan, SimulationDetailLevel};

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "redis-marked-saves",
    description: "Nodes pause and crash while clients retry their saves, with and without marks. No attempt may undo a later save.",
    plan_source: PlanSource::Generated(build_plan),
};

const NODE_COUNT: u16 = 3;
const FAULT_COUNT: u64 = 6;
const TIME_BETWEEN_FAULT_STARTS_MS: u64 = 9_000;
const CATCH_UP_DELAY_MS: u64 = 100;
/// A save that follows a write in the other region waits this long between its claim and its commit.
const REMOTE_WRITE_DELAY_MS: u64 = 150;
const SLOW_LINK_LEAD_MS: u64 = 2_000;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    builder.use_one_large_and_one_small_region(NODE_COUNT, u32::from(NODE_COUNT));
    builder.cluster_shape_mut().redis_web_users_per_region = 16;
    builder.add_background_workload();
    for number in 0..FAULT_COUNT {
        let start_ms = 3_000 + number * TIME_BETWEEN_FAULT_STARTS_MS;
        let end_ms = start_ms + builder.random_in_range(300..4_000);
        let node = builder.random_node_in_region(0);
        let fault =
            if number % 3 == 2 { Fault::PowerLoss { node, torn: false } } else { Fault::Pause { node } };
        let slow_link =
            Fault::SlowLink { node: builder.random_node_in_region(1), by_ms: REMOTE_WRITE_DELAY_MS };
        builder.begin_step_at_ms(start_ms - SLOW_LINK_LEAD_MS).ending_at_ms(start_ms).inject_fault(slow_link);
        builder.begin_step_at_ms(start_ms).ending_at_ms(end_ms).inject_fault(fault);
        // The node then reads the first attempt before it can learn of the retry.
        if number % 3 == 0 {
            let fault = Fault::Partition { left: vec![node], cut: NetworkPartitionMode::Hold };
            builder.begin_step_at_ms(start_ms).ending_at_ms(end_ms + CATCH_UP_DELAY_MS).inject_fault(fault);
        }
    }
    builder.build()
}
