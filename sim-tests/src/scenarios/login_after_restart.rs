//! Users log in again on a node that has restarted since their global logouts.
//!
//! The logouts are then only on the node's disk. If a login missed them, the other nodes would end its session.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Action, Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "login-after-a-restart",
    description: "A node restarts between a global logout and the user's next login. The new login must stay valid.",
    plan_source: PlanSource::Generated(build_plan),
};

/// The region with a single node, which therefore handles both requests.
const SMALL_REGION: u16 = 1;
/// The background workload never logs in as this or a higher-numbered user.
const FIRST_PRINCIPAL: u8 = 100;
const RESTART_MS: u64 = 21_000;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    builder.use_one_large_and_one_small_region(2, 2);
    // The first sweep reads the logouts from disk, so it must come after the logins.
    builder.cluster_shape_mut().sweep_interval_ms = 60_000;
    builder.add_background_workload();
    builder
        .begin_step_at_ms(RESTART_MS - 1_000)
        .ending_at_ms(RESTART_MS)
        .inject_fault(Fault::RegionPowerLoss { region: SMALL_REGION });
    for (principal, delay_ms) in (FIRST_PRINCIPAL..).zip([100, 300, 1_000, 3_000]) {
        let session = builder.create_session_in_region(SMALL_REGION);
        let client = builder.random_client_in_region(SMALL_REGION);
        builder.begin_step_at_random_time_s(5..10).send_with_client_causal_token(
            client,
            session,
            Action::LogOutEverywhere { principal },
        );
        builder.begin_step_at_ms(RESTART_MS + delay_ms).send_with_client_causal_token(
            client,
            session,
            Action::Login { principal },
        );
        let remote_client = builder.random_client_in_region(0);
        builder.begin_step_at_random_time_s(30..35).send_with_client_causal_token(
            remote_client,
            session,
            Action::Read,
        );
    }
    builder.build()
}
