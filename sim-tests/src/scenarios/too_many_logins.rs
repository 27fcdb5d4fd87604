//! A user logs in on more devices than the policy allows, on both sides of a network partition.
//!
//! Each region revokes its oldest session when a login exceeds the limit, without knowing the other region's
//! sessions. After the partition heals, only the newest logins may remain: as many as the policy allows, and
//! the same ones everywhere.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Action, Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "more-logins-than-allowed",
    description: "A user exceeds the session limit on both sides of a network partition. Only the newest logins \
               may remain.",
    plan_source: PlanSource::Generated(build_plan),
};

/// The ID of the user (principal) who logs in more often than the session limit allows. The background
/// workload never logs in as this user.
const PRINCIPAL_OVER_SESSION_LIMIT: u8 = 100;

const LOGIN_COUNT: u64 = 8;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    builder.cluster_shape_mut().sessions_per_principal_max = Some(2);
    let isolated_region = builder.random_region();
    let partition_mode = builder.random_network_partition_mode();
    let remote_region = builder.random_other_region(isolated_region);
    builder.add_background_workload();
    builder
        .begin_step_at_random_time_s(8..10)
        .with_random_duration_s(25..35)
        .inject_fault(Fault::RegionCut { region: isolated_region, cut: partition_mode });
    for login in 0..LOGIN_COUNT {
        let region = if login % 2 == 0 { isolated_region } else { remote_region };
        let session = builder.create_session_in_region(region);
        let client = builder.random_client_in_region(region);
        let at_ms = 12_000 + login * 2_000;
        builder.begin_step_at_ms(at_ms).send_with_client_causal_token(
            client,
            session,
            Action::Login { principal: PRINCIPAL_OVER_SESSION_LIMIT },
        );
        builder.begin_step_at_random_time_s(50..58).send_with_client_causal_token(
            client,
            session,
            Action::Read,
        );
    }
    builder.build()
}
