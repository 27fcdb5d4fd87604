//! A node misses Redis writes whose writer then crashes.
//!
//! The node is paused too briefly to catch up as a returning node does, and a connection reset discards the writes
//! that were waiting for it. Only the third node's lease reveals that they exist.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Fault, NodeId, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "redis-writer-lost",
    description: "A briefly paused node misses writes, and their writer crashes. Its Redis reads must return them.",
    plan_source: PlanSource::Generated(build_plan),
};

const NODE_COUNT: u16 = 3;
const ROUND_COUNT: u16 = 6;
const ROUND_DURATION_MS: u64 = 9_000;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    builder.use_one_large_and_one_small_region(NODE_COUNT, u32::from(NODE_COUNT));
    builder.add_background_workload();
    for round in 0..ROUND_COUNT {
        let start_ms = 2_000 + u64::from(round) * ROUND_DURATION_MS;
        let paused = NodeId(round % NODE_COUNT);
        let writer = NodeId((round + 1) % NODE_COUNT);
        builder
            .begin_step_at_ms(start_ms)
            .ending_at_ms(start_ms + 900)
            .inject_fault(Fault::Pause { node: paused });
        builder.begin_step_at_ms(start_ms + 10).inject_fault(Fault::Reset { a: writer, b: paused });
        let crash = Fault::PowerLoss { node: writer, torn: false };
        builder.begin_step_at_ms(start_ms + 800).ending_at_ms(start_ms + 2_300).inject_fault(crash);
    }
    builder.build()
}
