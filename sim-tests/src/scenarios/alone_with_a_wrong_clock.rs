//! An isolated node starts with a clock that is far ahead.
//!
//! The node gives up waiting for its peers and accepts writes. These writes get future timestamps, so the
//! other nodes hold them back. Then the network partition heals and the clock is corrected. New writes must
//! get timestamps from the corrected clock, and replicate immediately.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Action, Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "alone-with-a-wrong-clock",
    description: "An isolated node starts with its clock ahead and accepts writes. Once the clock is corrected, \
               new writes must replicate promptly.",
    plan_source: PlanSource::Generated(build_plan),
};

const CLOCK_AHEAD_MS: i64 = 40_000;
const NETWORK_PARTITION_START_MS: u64 = 8_000;
const NETWORK_PARTITION_END_MS: u64 = 20_000;
const WRITES_DURING_AND_AFTER_ISOLATION: u64 = 40;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    let node = builder.random_node();
    let home_region = builder.region_of(node);
    let left = vec![node];
    let partition_mode = builder.random_network_partition_mode();
    builder
        .begin_step_at_ms(NETWORK_PARTITION_START_MS)
        .ending_at_ms(NETWORK_PARTITION_END_MS)
        .inject_fault(Fault::Partition { left, cut: partition_mode });
    builder
        .begin_step_at_ms(NETWORK_PARTITION_START_MS + 1_000)
        .ending_at_ms(NETWORK_PARTITION_END_MS)
        .inject_fault(Fault::ClockStep { node, by_ms: CLOCK_AHEAD_MS });
    let power_loss = Fault::PowerLoss { node, torn: false };
    builder
        .begin_step_at_ms(NETWORK_PARTITION_START_MS + 1_500)
        .ending_at_ms(NETWORK_PARTITION_START_MS + 1_800)
        .inject_fault(power_loss);
    let session = builder.create_session_in_region(home_region);
    for write in 0..WRITES_DURING_AND_AFTER_ISOLATION {
        let user = builder.random_client_in_region(home_region);
        let set = Action::SetAttribute { attribute_index: (write % 2) as u8 };
        let isolated_write_ms =
            builder.random_in_range(NETWORK_PARTITION_START_MS + 6_500..NETWORK_PARTITION_END_MS - 200);
        builder.begin_step_at_ms(isolated_write_ms).send_with_client_causal_token(user, session, set);
        let later_ms = builder.random_in_range(NETWORK_PARTITION_END_MS + 2_000..55_000);
        builder.begin_step_at_ms(later_ms).send_with_client_causal_token(user, session, set);
    }
    builder.build()
}
