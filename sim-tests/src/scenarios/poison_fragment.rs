//! Peers send invalid log entries.
//!
//! Malformed entries, oversized entries and entries with a forged origin arrive over several links. Each must
//! be rejected, and never stored or forwarded. Valid entries on the same links must still arrive.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "poison-fragment",
    description: "Peers send malformed and forged log entries. Those must be rejected, and valid entries must \
               still replicate.",
    plan_source: PlanSource::Generated(build_plan),
};

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    builder.add_background_workload();
    for node in builder.shuffled_nodes().into_iter().take(3) {
        builder
            .begin_step_at_random_time_s(8..30)
            .with_random_duration_s(5..20)
            .inject_fault(Fault::Poison { node });
    }
    builder.build()
}
