//! A wrong clock returns to an offset that is just within the limit.
//!
//! One node's clock is ahead of all others by almost the permitted offset. The clock jumps, the jump is
//! detected, and the clock returns. To prevent flapping, a clock is normally trusted again only when it is
//! well within the limit. However, a clock that stays just within the limit is valid, so its node must not be
//! excluded permanently.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Fault, NodeId, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "clock-barely-right",
    description: "A wrong clock returns to just within the permitted offset. The node must trust it again.",
    plan_source: PlanSource::Generated(build_plan),
};

/// How far one node's clock is ahead of all other clocks. It is just below the permitted offset of 500 ms.
const CLOCK_AHEAD_MS: i64 = 460;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    let node = builder.random_node();
    for (index, offset_ms) in builder.cluster_shape_mut().clock_offsets_ms.iter_mut().enumerate() {
        *offset_ms = if NodeId(index as u16) == node { CLOCK_AHEAD_MS / 2 } else { -CLOCK_AHEAD_MS / 2 };
    }
    let seconds_ahead = builder.random_in_range(2..60) as i64;
    builder.add_background_workload();
    builder
        .begin_step_at_random_time_s(8..12)
        .with_random_duration_s(10..20)
        .inject_fault(Fault::ClockStep { node, by_ms: seconds_ahead * 1_000 });
    builder.build()
}
