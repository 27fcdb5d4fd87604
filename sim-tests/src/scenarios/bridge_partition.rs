//! A network partition splits the cluster in half, but one node can reach both sides.
//!
//! Everything that this node relays must arrive complete and in order. No node may assume that the others
//! have the same connectivity as the bridge. After the partition heals, all replicas must converge.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "bridge-partition",
    description: "A network partition splits the cluster, but one node reaches both sides. All replicas must \
               converge.",
    plan_source: PlanSource::Generated(build_plan),
};

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    builder.add_background_workload();
    let nodes = builder.shuffled_nodes();
    if let Some((bridge, others)) = nodes.split_first() {
        let mut left = others[..others.len() / 2].to_vec();
        left.sort();
        builder
            .begin_step_at_random_time_s(8..15)
            .with_random_duration_s(20..35)
            .inject_fault(Fault::Bridge { node: *bridge, left });
    }
    builder.build()
}
