//! A node's clock jumps six hours ahead, and later jumps back.
//!
//! The node's timestamps are in the future, so its peers must defer those writes without advancing their own
//! clocks. The node must detect the jump and reject requests, instead of expiring every session. Afterward,
//! no session's lifetime may be shorter or longer than before.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "clock-six-hours-ahead",
    description: "A node's clock jumps six hours ahead. No session may expire early, and no other node's clock \
               may follow.",
    plan_source: PlanSource::Generated(build_plan),
};

const SIX_HOURS_MS: i64 = 6 * 3_600_000;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    let node = builder.random_node();
    builder.add_background_workload();
    builder
        .begin_step_at_random_time_s(8..15)
        .with_random_duration_s(20..30)
        .inject_fault(Fault::ClockStep { node, by_ms: SIX_HOURS_MS });
    builder.build()
}
