//! A user logs in in one region, concurrently with a global logout in another region.
//!
//! A network partition separates the two regions. One region accepts the global logout. In the other region,
//! the same principal logs in to a session that the first region has never seen. After the partition heals,
//! no session may be live whose login had not seen the logout.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Action, Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "login-against-log-out-everywhere",
    description: "A login in a partitioned region races with a global logout in another region. The logout must \
               win.",
    plan_source: PlanSource::Generated(build_plan),
};

const LOGIN_LOGOUT_RACE_COUNT: u64 = 4;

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
    for race in 0..LOGIN_LOGOUT_RACE_COUNT {
        // The background workload never logs in as these principals.
        let principal = 100 + race as u8;
        let session = builder.create_session_in_region(remote_region);
        let logout_client = builder.random_client_in_region(isolated_region);
        let user = builder.random_client_in_region(remote_region);
        let logout_ms = builder.random_in_range(12_000 + race * 4_000..14_000 + race * 4_000);
        builder.begin_step_at_ms(logout_ms - 1_000).send_with_client_causal_token(
            user,
            session,
            Action::Login { principal },
        );
        let logout_session = builder.create_session_in_region(isolated_region);
        builder.begin_step_at_ms(logout_ms).send_with_client_causal_token(
            logout_client,
            logout_session,
            Action::LogOutEverywhere { principal },
        );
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
