//! A user's next request reaches another region before the session has replicated there.
//!
//! Each user creates a session or rotates its ID in one region, and immediately continues in another region,
//! which cannot know the ID yet. No node may report such a session as not found. That also applies during a
//! flood of requests with unknown IDs, and during a network partition, when a node cannot tell whether the
//! session exists.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Action, Consistency, Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "ahead-of-replication",
    description: "Users switch regions before their sessions have replicated. No session may be reported as not \
               found.",
    plan_source: PlanSource::Generated(build_plan),
};

const ROUND_COUNT: u64 = 24;

/// The delay before a user's next request: long enough for the previous request to complete, but shorter than
/// the replication lag.
const NEXT_REQUEST_DELAY_RANGE_MS: std::ops::Range<u64> = 10..18;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    let overloaded = builder.random_region();
    let isolated = builder.random_region();
    let partition_mode = builder.random_network_partition_mode();
    builder
        .begin_step_at_random_time_s(12..14)
        .with_random_duration_s(2..4)
        .inject_fault(Fault::Overload { region: overloaded });
    builder
        .begin_step_at_random_time_s(30..32)
        .with_random_duration_s(8..12)
        .inject_fault(Fault::RegionCut { region: isolated, cut: partition_mode });
    for round in 0..ROUND_COUNT {
        let home_region = builder.random_region();
        let remote_region = builder.random_other_region(home_region);
        let user = builder.random_client_in_region(home_region);
        let remote_client = builder.random_client_in_region(remote_region);
        let created_ms = 2_000 + round * 2_200;
        let session = builder.create_session_at(user, created_ms);
        let level = builder.pick_either_at_random(Consistency::LocalOne, Consistency::LocalQuorum);
        let action = match builder.random_in_range(0..4) {
            0 => Action::Touch,
            1 => Action::SetAttribute { attribute_index: 1 },
            _ => Action::Read,
        };
        let next_ms = created_ms + builder.random_in_range(NEXT_REQUEST_DELAY_RANGE_MS);
        builder.begin_step_at_ms(next_ms).send_with_consistency(remote_client, session, action, level);
        // Rotate the ID, then present the new ID in a region that does not know it yet.
        let rotated_ms = created_ms + 1_000;
        builder.begin_step_at_ms(rotated_ms).send_with_consistency(
            user,
            session,
            Action::RotateId { grace_ms: 0 },
            Consistency::LocalOne,
        );
        let next_ms = rotated_ms + builder.random_in_range(NEXT_REQUEST_DELAY_RANGE_MS);
        builder.begin_step_at_ms(next_ms).send_with_consistency(remote_client, session, Action::Read, level);
        if round % 4 == 0 {
            builder.begin_step_at_ms(created_ms + 1_500).send_with_client_causal_token(
                user,
                session,
                Action::Revoke,
            );
            let next_ms = created_ms + 1_500 + builder.random_in_range(NEXT_REQUEST_DELAY_RANGE_MS);
            builder.begin_step_at_ms(next_ms).send_with_consistency(
                remote_client,
                session,
                Action::Read,
                level,
            );
        }
    }
    builder.build()
}
