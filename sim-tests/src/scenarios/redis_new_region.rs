//! Redis clients use a region from the moment that it accepts connections: first when the cluster forms, and again
//! after new nodes have replaced it.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "redis-new-region",
    description: "A region joins under load. Its Redis commands must be atomic as soon as it serves them.",
    plan_source: PlanSource::Generated(build_plan),
};

const NEW_REGION: u16 = 1;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    let shape = builder.cluster_shape_mut();
    shape.regions[usize::from(NEW_REGION)].initial_node_count = 3;
    shape.replicas_per_region = 3;
    shape.clock_offsets_ms.resize(usize::from(shape.initial_node_count()), 0);
    builder.add_short_dense_workload();
    builder
        .begin_step_at_ms(5_000)
        .ending_at_ms(5_500)
        .inject_fault(Fault::RegionLost { region: NEW_REGION });
    builder.build()
}
