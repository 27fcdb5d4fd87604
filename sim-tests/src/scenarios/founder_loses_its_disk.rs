//! The bootstrap node loses its disk.
//!
//! The node's configuration still tells it to bootstrap the cluster. It must learn, from the other nodes or
//! from the Raft leader's messages, that its name belongs to a different disk. If it bootstrapped a second
//! cluster, it would report every live session as not found.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Fault, NodeId, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "founder-loses-its-disk",
    description: "The bootstrap node restarts with an empty disk. It must not create a second cluster or serve \
               requests (use --level full).",
    plan_source: PlanSource::Generated(build_plan),
};

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    builder.cluster_shape_mut().first_node_bootstraps_alone = seed.is_multiple_of(2);
    builder.add_background_workload();
    builder
        .begin_step_at_random_time_s(15..25)
        .with_random_duration_s(10..20)
        .inject_fault(Fault::WipedNode { node: NodeId(0) });
    builder.build()
}
