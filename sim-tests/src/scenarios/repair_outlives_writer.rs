//! Read repair copies a write to one replica, and the writer is destroyed before its log entry arrives.
//!
//! The remaining replicas then have equal version vectors but different records. Only their digests reveal it.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Action, Consistency, Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "repair-outlives-writer",
    description: "One replica gets a write through read repair, and the writer is lost. The replicas must converge.",
    plan_source: PlanSource::Generated(build_plan),
};

const READER_REGION: u16 = 0;
const WRITER_REGION: u16 = 1;
/// Enough that the unreachable node is the relay for some session's partition.
const SESSION_COUNT: u64 = 20;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    builder.use_one_large_and_one_small_region(3, 3);
    let from = builder.random_node_in_region(WRITER_REGION);
    let to = builder.random_node_in_region(READER_REGION);
    builder.begin_step_at_ms(6_000).ending_at_ms(12_000).inject_fault(Fault::OneWay { from, to });
    for _ in 0..SESSION_COUNT {
        let session = builder.create_session_in_region(WRITER_REGION);
        let writer = builder.random_client_in_region(WRITER_REGION);
        let reader = builder.random_client_in_region(READER_REGION);
        let set = Action::SetAttribute { attribute_index: 0 };
        builder.begin_step_at_ms(6_050).send_with_consistency(writer, session, set, Consistency::LocalOne);
        builder.begin_step_at_ms(6_100).send_with_consistency(
            reader,
            session,
            Action::Read,
            Consistency::All,
        );
    }
    builder
        .begin_step_at_ms(6_400)
        .ending_at_ms(20_000)
        .inject_fault(Fault::RegionLost { region: WRITER_REGION });
    builder.build()
}
