//! A user logs out in one region while the same session is in use in another region.
//!
//! A network partition separates the two regions. One region revokes the session. The other region changes it
//! within milliseconds of the revocation, and continues to touch it. After the partition heals, the session
//! must be revoked everywhere: no touch, write or retry may resurrect it.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Action, Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "logout-against-touch",
    description: "A session is revoked in one region while a partitioned region keeps using it. The revocation \
               must win.",
    plan_source: PlanSource::Generated(build_plan),
};

const LOGOUT_TOUCH_RACE_COUNT: u64 = 4;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    let isolated_region = builder.random_region();
    let partition_mode = builder.random_network_partition_mode();
    let remote_region = builder.random_other_region(isolated_region);
    builder.add_background_workload();
    builder
        .begin_step_at_random_time_s(8..10)
        .with_random_duration_s(25..35)
        .inject_fault(Fault::RegionCut { region: isolated_region, cut: partition_mode });
    for race in 0..LOGOUT_TOUCH_RACE_COUNT {
        let session = builder.create_session_in_region(isolated_region);
        let logout_client = builder.random_client_in_region(isolated_region);
        let user = builder.random_client_in_region(remote_region);
        let logout_ms = builder.random_in_range(12_000 + race * 4_000..14_000 + race * 4_000);
        builder.begin_step_at_ms(logout_ms).send_with_client_causal_token(
            logout_client,
            session,
            Action::Revoke,
        );
        for action in
            [Action::Touch, Action::SetAttribute { attribute_index: 1 }, Action::Login { principal: 1 }]
        {
            let concurrent_ms = logout_ms + builder.random_in_range(0..30) - 15;
            builder.begin_step_at_ms(concurrent_ms).send_with_client_causal_token(user, session, action);
        }
        for _ in 0..3 {
            let later_ms = builder.random_in_range(logout_ms + 100..logout_ms + 30_000);
            builder.begin_step_at_ms(later_ms).send_with_client_causal_token(user, session, Action::Touch);
        }
        builder.begin_step_at_random_time_s(56..60).send_with_client_causal_token(
            user,
            session,
            Action::Read,
        );
    }
    builder.build()
}
