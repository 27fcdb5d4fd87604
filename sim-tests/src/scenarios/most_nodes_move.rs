//! A majority of the nodes restart at new addresses.
//!
//! The Raft leader is usually among the nodes that keep their addresses. It cannot commit a new address until
//! it reaches a majority of the voters, so the moved nodes must first tell it where they are.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Fault, NodeId, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "most-nodes-move",
    description: "Most nodes restart at new addresses while a few keep theirs. The cluster must recover (use \
               --level full).",
    plan_source: PlanSource::Generated(build_plan),
};

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    let count = builder.cluster_shape_mut().initial_node_count() / 2 + 1;
    let others = builder.shuffled_nodes().into_iter().filter(|node| *node != NodeId(0));
    let nodes = others.take(usize::from(count)).collect();
    builder.add_background_workload();
    builder
        .begin_step_at_random_time_s(15..25)
        .with_random_duration_s(3..15)
        .inject_fault(Fault::NodesMoved { nodes });
    // Replication recovers even without Raft, because a link works in both directions. A join proves that Raft has.
    let region = builder.random_region();
    builder.begin_step_at_random_time_s(45..50).inject_fault(Fault::AddNode { region });
    builder.build()
}
