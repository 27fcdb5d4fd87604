//! Clients read from a replica that read repair has put ahead of the rest of its region.
//!
//! In each round, a link between two regions stalls briefly, and a user writes in the first region. A client
//! in the second region immediately reads from all replicas, which repairs the replica that serves the read.
//! Another client then reads from each replica in that region. Because of its causal token, no replica may
//! return older data than that client has already seen.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Action, Consistency, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "reads-behind-a-repair",
    description: "Read repair puts one replica ahead. With a causal token, reads at other replicas must not \
               return older data.",
    plan_source: PlanSource::Generated(build_plan),
};

const LINK_STALL_COUNT: u64 = 8;
const WRITES_PER_LINK_STALL: u64 = 3;

/// How many reads follow each write. It is enough for the reads to reach every replica in the region.
const READS_PER_WRITE: u64 = 5;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    let home_region = builder.random_region();
    let remote_region = builder.random_other_region(home_region);
    let session = builder.create_session_in_region(home_region);
    for round in 0..LINK_STALL_COUNT {
        let begin_ms = 6_000 + round * 6_000;
        builder.stall_random_link(home_region, remote_region, begin_ms, begin_ms + 2_400);
        for change in 0..WRITES_PER_LINK_STALL {
            let at_ms = begin_ms + 200 + change * 700 + builder.random_in_range(0..50);
            let writer = builder.random_client_in_region(home_region);
            let repair_client = builder.random_client_in_region(remote_region);
            let set = Action::SetAttribute { attribute_index: (change % 2) as u8 };
            builder.begin_step_at_ms(at_ms).send_with_consistency(
                writer,
                session,
                set,
                Consistency::LocalQuorum,
            );
            let repair_read_ms = at_ms + builder.random_in_range(60..120);
            builder.begin_step_at_ms(repair_read_ms).send_with_consistency(
                repair_client,
                session,
                Action::Read,
                Consistency::All,
            );
            let reader = builder.random_client_in_region(remote_region);
            for read in 0..READS_PER_WRITE {
                builder.begin_step_at_ms(repair_read_ms + 150 + read * 50).send_with_client_causal_token(
                    reader,
                    session,
                    Action::Read,
                );
            }
        }
    }
    builder.build()
}
