//! Users log out while a node is down or paused, and clients read those sessions at the moment the node
//! returns. The node must not serve them (invariant I32).

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Action, Consistency, Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "returning-node",
    description: "A node returns from a power loss or a pause. It must not serve sessions that were revoked in \
               the meantime.",
    plan_source: PlanSource::Generated(build_plan),
};

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    builder.use_one_large_and_one_small_region(3, 3);
    builder.add_background_workload();
    let node = builder.random_node_in_region(0);
    let fault = builder.pick_either_at_random(Fault::PowerLoss { node, torn: false }, Fault::Pause { node });
    let return_ms = builder.random_in_range(25_000..30_000);
    builder.begin_step_at_random_time_s(5..8).ending_at_ms(return_ms).inject_fault(fault);
    for number in 0..12 {
        let session = builder.create_session_in_region(0);
        let client = builder.random_client_in_region(0);
        builder.begin_step_at_random_time_s(12..16).send_with_client_causal_token(
            client,
            session,
            Action::Revoke,
        );
        for round in 0..10 {
            let client = builder.random_client_in_region(0);
            let at_ms = return_ms - 20 + number + 12 * round;
            builder.begin_step_at_ms(at_ms).send_with_consistency(
                client,
                session,
                Action::Read,
                Consistency::LocalOne,
            );
        }
    }
    builder.build()
}
