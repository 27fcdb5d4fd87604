//! A region is destroyed, including its disks.
//!
//! Writes that only this region stored may be lost. Writes that a quorum in each region acknowledged must
//! survive, both in the other regions and on the nodes that replace the lost region. The destroyed nodes
//! never return.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "region-lost",
    description: "A region is destroyed with its disks and replaced. Writes acknowledged with each_quorum must \
               survive.",
    plan_source: PlanSource::Generated(build_plan),
};

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    let region = builder.random_region();
    builder.add_background_workload();
    builder
        .begin_step_at_random_time_s(15..25)
        .with_random_duration_s(10..20)
        .inject_fault(Fault::RegionLost { region });
    builder.build()
}
