//! A session is used only in an isolated region.
//!
//! To the other regions, the session looks idle for long enough to expire. They must ask all replicas before
//! they drop it, and the network partition prevents that. After the partition heals, the session must be
//! intact, while the space of unused sessions is reclaimed.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Action, Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "use-behind-a-cut",
    description: "A partitioned region keeps using a session that looks idle to the other regions. The session \
               must stay live.",
    plan_source: PlanSource::Generated(build_plan),
};

const IDLE_TIMEOUT_MS: u64 = 6_000;
const SESSION_COUNT: usize = 3;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    let settings = builder.cluster_shape_mut();
    settings.idle_timeout_ms = IDLE_TIMEOUT_MS;
    settings.expired_session_retention_ms = 500;
    settings.sweep_interval_ms = 1_000;
    let isolated_region = builder.random_region();
    let partition_mode = builder.random_network_partition_mode();
    builder.add_background_workload();
    builder
        .begin_step_at_random_time_s(6..10)
        .with_random_duration_s(25..35)
        .inject_fault(Fault::RegionCut { region: isolated_region, cut: partition_mode });
    for _ in 0..SESSION_COUNT {
        let session = builder.create_session_in_region(isolated_region);
        let user = builder.random_client_in_region(isolated_region);
        let mut at_ms = 3_000;
        while at_ms < 58_000 {
            builder.begin_step_at_ms(at_ms).send_with_client_causal_token(user, session, Action::Touch);
            builder.begin_step_at_ms(at_ms + 200).send_with_client_causal_token(user, session, Action::Read);
            at_ms += builder.random_in_range(IDLE_TIMEOUT_MS / 4..IDLE_TIMEOUT_MS / 2);
        }
    }
    builder.build()
}
