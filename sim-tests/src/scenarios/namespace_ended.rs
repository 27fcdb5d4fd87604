//! An isolated region accepts a namespace logout.
//!
//! During the network partition, another region continues to use existing sessions, and creates no new ones.
//! After the partition heals, all of those sessions must have ended, including the writes that the isolated
//! region never saw. Sessions that are created after the logout was acknowledged must stay live everywhere.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Action, Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "end-of-a-namespace",
    description: "A namespace is logged out during a network partition. Existing sessions must end everywhere, \
               and later ones must stay live.",
    plan_source: PlanSource::Generated(build_plan),
};

const USER_COUNT: u64 = 6;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    let isolated_region = builder.random_region();
    let partition_mode = builder.random_network_partition_mode();
    let remote_region = builder.random_other_region(isolated_region);
    builder
        .begin_step_at_random_time_s(8..10)
        .with_random_duration_s(20..25)
        .inject_fault(Fault::RegionCut { region: isolated_region, cut: partition_mode });
    builder.add_background_workload();
    let existing_sessions: Vec<_> =
        (0..USER_COUNT).map(|_| builder.create_session_in_region(remote_region)).collect();
    let operator = builder.random_client_in_region(isolated_region);
    let operator_session = builder.create_session_in_region(isolated_region);
    let logout_ms = builder.random_in_range(12_000..16_000);
    builder.begin_step_at_ms(logout_ms).send_with_client_causal_token(
        operator,
        operator_session,
        Action::LogOutNamespace,
    );
    for session in existing_sessions {
        let user = builder.random_client_in_region(remote_region);
        for _ in 0..4 {
            let use_ms = builder.random_in_range(logout_ms - 2_000..logout_ms + 12_000);
            builder.begin_step_at_ms(use_ms).send_with_client_causal_token(user, session, Action::Touch);
        }
        builder.begin_step_at_random_time_s(50..58).send_with_client_causal_token(
            user,
            session,
            Action::Read,
        );
    }
    for _ in 0..USER_COUNT {
        let creator = builder.random_client_in_region(isolated_region);
        let user = builder.random_client_in_region(remote_region);
        let created_ms = builder.random_in_range(logout_ms + 5_000..48_000);
        let new_session = builder.create_session_at(creator, created_ms);
        builder.begin_step_at_random_time_s(52..58).send_with_client_causal_token(
            user,
            new_session,
            Action::Read,
        );
    }
    builder.build()
}
