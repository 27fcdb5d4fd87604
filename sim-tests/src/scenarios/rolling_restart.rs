//! All nodes restart one at a time, as in a rolling upgrade.
//!
//! The workload continues throughout. No acknowledged synced write may be lost, no request may get a wrong
//! response, and no sequence number may be reused after a restart.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "rolling-restart",
    description: "All nodes restart one at a time under load. No acknowledged synced write may be lost.",
    plan_source: PlanSource::Generated(build_plan),
};

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    builder.add_background_workload();
    builder
        .begin_step_at_random_time_s(6..12)
        .with_random_duration_s(30..40)
        .inject_fault(Fault::RollingRestart);
    builder.build()
}
