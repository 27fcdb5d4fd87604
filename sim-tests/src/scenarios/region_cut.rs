//! A region is partitioned from all other regions, and then reconnects.
//!
//! During the network partition, both sides continue to read and write the same sessions, and a user in the
//! isolated region logs out. After the partition heals, every replica must have every acknowledged write from
//! both sides, and the logout must remain in effect.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Action, Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "region-cut",
    description: "A region is partitioned and then reconnects. Both sides keep serving, and no acknowledged \
               write may be lost.",
    plan_source: PlanSource::Generated(build_plan),
};

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    let region = builder.random_region();
    let partition_mode = builder.random_network_partition_mode();
    let session = builder.create_session_in_region(region);
    let user = builder.random_client_in_region(region);
    builder.add_background_workload();
    builder
        .begin_step_at_random_time_s(8..12)
        .with_random_duration_s(20..35)
        .inject_fault(Fault::RegionCut { region, cut: partition_mode });
    builder.begin_step_at_random_time_s(15..20).send_with_client_causal_token(
        user,
        session,
        Action::SetAttribute { attribute_index: 0 },
    );
    builder.begin_step_at_random_time_s(22..28).send_with_client_causal_token(user, session, Action::Revoke);
    builder.build()
}
