//! A node with a different cluster key (the secret that all nodes share) tries to join.
//!
//! Such a node would not find any session, and would report live sessions as not found. The cluster must
//! reject it, and never assign partitions to it.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "wrong-key",
    description: "A node with the wrong cluster key tries to join. It must be rejected (use --level full).",
    plan_source: PlanSource::Generated(build_plan),
};

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    let region = builder.random_region();
    builder.add_background_workload();
    builder
        .begin_step_at_random_time_s(5..15)
        .with_random_duration_s(25..40)
        .inject_fault(Fault::WrongKey { region });
    builder.build()
}
