//! Many logins, rotations and logouts race, first on a healthy cluster and then across a network partition.
//!
//! Until the first fault, the oracle knows when each write has replicated, so it accepts the fewest endings.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Fault, Plan, SimulationDetailLevel, add_login_races};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "login-races",
    description: "Logins, rotations and logouts race on many sessions. Each session must keep to one user, and \
                  end only for a cause, but then permanently.",
    plan_source: PlanSource::Generated(build_plan),
};

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    let region = builder.random_region();
    let cut = builder.random_network_partition_mode();
    builder
        .begin_step_at_random_time_s(5..7)
        .with_random_duration_s(1..3)
        .inject_fault(Fault::RegionCut { region, cut });
    let mut plan = Plan { chaos_duration_ms: 10_000, ..builder.build() };
    let batch_count = if level == SimulationDetailLevel::Core { 4 } else { 2 };
    (1..=batch_count).for_each(|batch| add_login_races(&mut plan, batch));
    plan
}
