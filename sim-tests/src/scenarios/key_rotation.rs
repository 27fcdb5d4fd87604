//! All keys are rotated while a region is partitioned and nodes restart, some of them with another ID key.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Fault, Plan, SimulationDetailLevel, add_login_races};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "key-rotation",
    description: "All keys are rotated during a network partition and a rolling restart. No session or token may be \
                  lost.",
    plan_source: PlanSource::Generated(build_plan),
};

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    let region = builder.random_region();
    let cut = builder.random_network_partition_mode();
    builder.add_background_workload();
    builder.begin_step_at_random_time_s(1..3).with_random_duration_s(35..40).inject_fault(Fault::KeyRotation);
    builder
        .begin_step_at_random_time_s(4..12)
        .with_random_duration_s(3..8)
        .inject_fault(Fault::RegionCut { region, cut });
    builder
        .begin_step_at_random_time_s(12..18)
        .with_random_duration_s(15..20)
        .inject_fault(Fault::RollingRestart);
    let mut plan = builder.build();
    add_login_races(&mut plan, 1);
    plan
}
