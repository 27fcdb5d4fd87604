//! A user logs in while earlier IDs of the session are still accepted.
//!
//! A routine rotation gives the previous ID a grace period, for requests that are in flight. Then the user
//! logs in, which rotates the ID without a grace period, so that a stolen ID cannot access the logged-in
//! session. The original ID must then be rejected too, although its grace period has not ended.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Action, Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "login-after-a-rotation",
    description: "Users log in while earlier session IDs are in their grace period. Those IDs must then be \
               rejected.",
    plan_source: PlanSource::Generated(build_plan),
};

const USER_COUNT: u64 = 12;
const ROTATION_GRACE_PERIOD_MS: u32 = 30_000;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    builder.add_background_workload();
    let region = builder.random_region();
    let partition_mode = builder.random_network_partition_mode();
    builder
        .begin_step_at_random_time_s(20..25)
        .with_random_duration_s(5..15)
        .inject_fault(Fault::RegionCut { region, cut: partition_mode });
    for _ in 0..USER_COUNT {
        let region = builder.random_region();
        let user = builder.random_client_in_region(region);
        let session = builder.create_session_in_region(region);
        let login_ms = builder.random_in_range(8_000..50_000);
        let routine_ms = login_ms - builder.random_in_range(500..3_000);
        builder.begin_step_at_ms(routine_ms).send_with_client_causal_token(
            user,
            session,
            Action::RotateId { grace_ms: ROTATION_GRACE_PERIOD_MS },
        );
        builder.begin_step_at_ms(login_ms).send_with_client_causal_token(
            user,
            session,
            Action::RotateId { grace_ms: 0 },
        );
        for action in [Action::Read, Action::Touch, Action::SetAttribute { attribute_index: 1 }] {
            let later_ms = login_ms + builder.random_in_range(500..8_000);
            builder.begin_step_at_ms(later_ms).send_with_original_session_id(user, session, action);
        }
    }
    builder.build()
}
