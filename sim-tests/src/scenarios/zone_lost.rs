//! A region of six nodes loses one of its three availability zones. Every partition must keep its quorum
//! (invariant I33).

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Action, Consistency, Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "zone-lost",
    description: "One of three availability zones loses power. Every partition must keep its quorum.",
    plan_source: PlanSource::Generated(build_plan),
};

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    builder.use_one_large_and_one_small_region(6, 3);
    builder.cluster_shape_mut().partition_count = 16;
    let node = builder.random_node_in_region(0);
    builder
        .begin_step_at_random_time_s(5..8)
        .with_random_duration_s(35..40)
        .inject_fault(Fault::ZoneLoss { node });
    for _ in 0..30 {
        let session = builder.create_session_in_region(0);
        let client = builder.random_client_in_region(0);
        builder.begin_step_at_random_time_s(15..35).send_with_consistency(
            client,
            session,
            Action::SetAttribute { attribute_index: 0 },
            Consistency::LocalQuorum,
        );
    }
    builder.build()
}
