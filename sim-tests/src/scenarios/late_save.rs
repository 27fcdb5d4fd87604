//! Web requests save a session over the Redis protocol after its logout.
//!
//! In Redis, such a stale write resurrects the session, including its login. In this scenario, browsers in
//! all regions repeat that race many times, while regions are occasionally partitioned. No session may be
//! resurrected in any region.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "late-save",
    description: "Redis clients save sessions that were just logged out. No session may be resurrected.",
    plan_source: PlanSource::Generated(build_plan),
};

const WEB_USERS_PER_REGION: u16 = 2;
const NETWORK_PARTITION_COUNT: u64 = 3;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    builder.cluster_shape_mut().redis_web_users_per_region = WEB_USERS_PER_REGION;
    builder.add_background_workload();
    for number in 0..NETWORK_PARTITION_COUNT {
        let begin_ms = 12_000 + number * 15_000;
        let region = builder.random_region();
        let partition_mode = builder.random_network_partition_mode();
        builder
            .begin_step_at_ms(begin_ms)
            .ending_at_ms(begin_ms + 3_000)
            .inject_fault(Fault::RegionCut { region, cut: partition_mode });
    }
    builder.build()
}
