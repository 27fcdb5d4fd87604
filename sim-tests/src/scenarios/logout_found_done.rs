//! A logout is repeated at a replica that learned of the first logout before the rest of its region.
//!
//! In each round, a link between two regions stalls briefly, and a user logs out in the first region. A
//! client in the second region immediately reads from all replicas, so read repair brings the revocation to
//! the replica that serves the read. The client then repeats the logout at that replica, which returns a
//! receipt for the first logout. The receipt must not count any replica that has not applied the logout.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Action, Consistency, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "logout-found-done",
    description: "A logout is repeated at a replica that learned of it by read repair. The receipt must count \
               only replicas that have applied it.",
    plan_source: PlanSource::Generated(build_plan),
};

const ROUND_COUNT: u64 = 12;

/// The number of filler reads that make the second logout go to the replica that learned of the first logout
/// by read repair. The client uses its three replicas round-robin, so two reads skip the other two.
const READS_BEFORE_SECOND_LOGOUT: u64 = 2;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    for round in 0..ROUND_COUNT {
        let home_region = builder.random_region();
        let remote_region = builder.random_other_region(home_region);
        let session = builder.create_session_in_region(home_region);
        let begin_ms = 6_000 + round * 4_000;
        builder.stall_random_link(home_region, remote_region, begin_ms, begin_ms + 2_000);
        let user = builder.random_client_in_region(home_region);
        let remote_client = builder.random_client_in_region(remote_region);
        let at_ms = begin_ms + 200 + builder.random_in_range(0..50);
        builder.begin_step_at_ms(at_ms).send_with_consistency(
            user,
            session,
            Action::Revoke,
            Consistency::LocalQuorum,
        );
        let repair_read_ms = at_ms + builder.random_in_range(60..120);
        builder.begin_step_at_ms(repair_read_ms).send_with_consistency(
            remote_client,
            session,
            Action::Read,
            Consistency::All,
        );
        for read in 0..READS_BEFORE_SECOND_LOGOUT {
            let read_ms = repair_read_ms + 150 + read * 50;
            builder.begin_step_at_ms(read_ms).send_with_consistency(
                remote_client,
                session,
                Action::Read,
                Consistency::LocalOne,
            );
        }
        builder.begin_step_at_ms(repair_read_ms + 300).send_with_consistency(
            remote_client,
            session,
            Action::Revoke,
            Consistency::LocalOne,
        );
    }
    builder.build()
}
