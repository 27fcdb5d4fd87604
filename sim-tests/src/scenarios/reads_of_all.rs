//! Clients read from all replicas while a write to their own region is delayed.
//!
//! In each round, a link between two regions stalls briefly, and users write with a local quorum in the first
//! region. Clients in the second region immediately read from all replicas. They must see each write, because
//! some replica has it even if their local one does not.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Action, Consistency, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "reads-of-all-replicas",
    description: "Replication to another region is delayed. Reads there that query all replicas must still see \
               the write.",
    plan_source: PlanSource::Generated(build_plan),
};

const LINK_STALL_COUNT: u64 = 8;
const WRITES_PER_LINK_STALL: u64 = 4;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    let home_region = builder.random_region();
    let remote_region = builder.random_other_region(home_region);
    let session = builder.create_session_in_region(home_region);
    for round in 0..LINK_STALL_COUNT {
        let begin_ms = 6_000 + round * 6_000;
        builder.stall_random_link(home_region, remote_region, begin_ms, begin_ms + 1_800);
        for change in 0..WRITES_PER_LINK_STALL {
            let at_ms = begin_ms + 200 + change * 350 + builder.random_in_range(0..50);
            let writer = builder.random_client_in_region(home_region);
            let reader = builder.random_client_in_region(remote_region);
            let set = Action::SetAttribute { attribute_index: (change % 2) as u8 };
            builder.begin_step_at_ms(at_ms).send_with_consistency(
                writer,
                session,
                set,
                Consistency::LocalQuorum,
            );
            let read_ms = at_ms + builder.random_in_range(60..120);
            builder.begin_step_at_ms(read_ms).send_with_consistency(
                reader,
                session,
                Action::Read,
                Consistency::All,
            );
        }
    }
    builder.build()
}
