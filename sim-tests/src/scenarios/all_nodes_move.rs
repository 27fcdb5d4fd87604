//! All nodes restart at new addresses.
//!
//! The peer addresses on every node's disk are then out of date. The nodes must find each other through the
//! seed nodes, whose new addresses are in the configuration files.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "all-nodes-move",
    description: "All nodes restart at new addresses. They must find each other through the seed nodes (use \
               --level full).",
    plan_source: PlanSource::Generated(build_plan),
};

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    let nodes = builder.shuffled_nodes();
    builder.add_background_workload();
    builder
        .begin_step_at_random_time_s(15..25)
        .with_random_duration_s(3..15)
        .inject_fault(Fault::NodesMoved { nodes });
    builder.build()
}
