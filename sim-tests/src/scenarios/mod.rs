//! Named scenarios. A scenario fixes a sequence of events, and the seed chooses the times, targets and
//! requests.

mod ahead_of_replication;
mod all_nodes_move;
mod alone_with_a_wrong_clock;
mod bridge_partition;
mod clock_barely_right;
mod clock_six_hours_ahead;
mod damaged_when_dropped;
mod disk_full;
mod drained_and_back;
mod found;
mod founder_loses_its_disk;
mod hundred_nodes;
mod key_rotation;
mod late_save;
mod login_after_restart;
mod login_after_rotation;
mod login_against_logout;
mod login_races;
mod logout_against_touch;
mod logout_found_done;
mod logout_race;
pub(crate) mod marked_saves;
mod most_nodes_move;
mod namespace_ended;
mod newcomers_and_a_short_log;
mod outage_longer_than_log;
mod plan_builder;
mod poison_fragment;
mod reads_behind_a_repair;
mod reads_during_a_transfer;
mod reads_of_all;
mod redis_bad_node;
mod redis_commits;
mod redis_failover;
pub(crate) mod redis_growth;
pub(crate) mod redis_logins;
mod redis_long_freeze;
mod redis_membership;
mod redis_new_region;
mod redis_writer_lost;
mod region_cut;
mod region_lost;
mod regional_stress;
mod repair_outlives_writer;
mod restarts_behind_a_repair;
mod restarts_with_a_slow_clock;
mod retired_behind_a_cut;
mod returning_node;
mod rolling_restart;
mod swizzle_clog;
mod too_many_logins;
mod use_behind_a_cut;
mod waits_for_a_transfer;
mod wrong_key;
mod zone_lost;

pub use found::{REGRESSIONS, RegressionTest};

use crate::internal::plan::{PLAN_VERSION, Plan, REDIS_SCENARIO_PREFIX, SimulationDetailLevel};
use crate::name_lookup::{UnknownNameError, find_by_name};

/// A named, fixed sequence of simulated events. A seed turns it into a concrete simulation plan.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// The name that selects this scenario on the command line.
    pub name: &'static str,
    /// A summary of what happens in the scenario and what must remain true.
    pub description: &'static str,
    /// Where the scenario's simulation plans come from: a generator function or stored JSON.
    pub plan_source: PlanSource,
}

/// Where a scenario's simulation plans come from: a generator function or stored JSON.
#[derive(Clone, Copy, Debug)]
pub enum PlanSource {
    /// A function that generates the simulation plan. Its arguments are the random seed, and whether to
    /// simulate whole nodes or only their core logic.
    Generated(fn(u64, SimulationDetailLevel) -> Plan),
    /// The JSON of a simulation plan that once exposed a bug. The plan is fixed, so the seed affects only the
    /// randomness during the run.
    StoredJson(&'static str),
}

/// The error for a regression scenario whose plan, stored as JSON, cannot be parsed.
#[derive(Debug, thiserror::Error)]
#[error("cannot read the saved plan of scenario {name}: {detail}")]
pub struct InvalidStoredPlan {
    pub(crate) name: &'static str,
    pub(crate) detail: String,
}

impl Scenario {
    /// Returns the cluster, workload and faults that this scenario simulates for a random seed. `level`
    /// selects whether only the core logic or whole nodes are simulated.
    ///
    /// # Errors
    /// Returns [`InvalidStoredPlan`] if the scenario's stored plan cannot be parsed.
    pub fn plan_for_seed(&self, seed: u64, level: SimulationDetailLevel) -> Result<Plan, InvalidStoredPlan> {
        let plan = match self.plan_source {
            PlanSource::Generated(generate) => generate(seed, level),
            PlanSource::StoredJson(json) => serde_json::from_str(json)
                .map_err(|error| InvalidStoredPlan { name: self.name, detail: error.to_string() })?,
        };
        Ok(Plan { version: PLAN_VERSION, seed, level, scenario: Some(self.name.to_owned()), ..plan })
    }
}

/// The scenarios that generate their plans from a seed. Stored regression plans are listed separately. Add new
/// ones at the end of either list, because `compat` offers the first ones.
pub const GENERATED_SCENARIOS: &[Scenario] = &[
    region_cut::SCENARIO,
    bridge_partition::SCENARIO,
    swizzle_clog::SCENARIO,
    rolling_restart::SCENARIO,
    outage_longer_than_log::SCENARIO,
    region_lost::SCENARIO,
    clock_six_hours_ahead::SCENARIO,
    clock_barely_right::SCENARIO,
    alone_with_a_wrong_clock::SCENARIO,
    disk_full::SCENARIO,
    poison_fragment::SCENARIO,
    logout_against_touch::SCENARIO,
    login_after_rotation::SCENARIO,
    login_against_logout::SCENARIO,
    login_races::SCENARIO,
    login_after_restart::SCENARIO,
    namespace_ended::SCENARIO,
    too_many_logins::SCENARIO,
    logout_found_done::SCENARIO,
    logout_race::SCENARIO,
    late_save::SCENARIO,
    redis_failover::SCENARIO,
    redis_long_freeze::SCENARIO,
    redis_writer_lost::SCENARIO,
    redis_bad_node::SLOW_LINK,
    redis_bad_node::BLOCKED_PORT,
    redis_bad_node::ISOLATED_NODE,
    redis_bad_node::CUT_LINK,
    redis_bad_node::SKEWED_CLOCKS,
    redis_bad_node::LONG_ABSENCE,
    redis_new_region::SCENARIO,
    ahead_of_replication::SCENARIO,
    reads_of_all::SCENARIO,
    reads_behind_a_repair::SCENARIO,
    restarts_behind_a_repair::SCENARIO,
    repair_outlives_writer::SCENARIO,
    restarts_with_a_slow_clock::SCENARIO,
    reads_during_a_transfer::SCENARIO,
    use_behind_a_cut::SCENARIO,
    damaged_when_dropped::SCENARIO,
    waits_for_a_transfer::SCENARIO,
    newcomers_and_a_short_log::SCENARIO,
    drained_and_back::SCENARIO,
    retired_behind_a_cut::SCENARIO,
    founder_loses_its_disk::SCENARIO,
    wrong_key::SCENARIO,
    most_nodes_move::SCENARIO,
    all_nodes_move::SCENARIO,
    returning_node::SCENARIO,
    zone_lost::SCENARIO,
    hundred_nodes::SCENARIO,
    redis_membership::JOIN_THROUGH_SLOW_SEED,
    redis_membership::JOIN_WITHOUT_RAFT,
    redis_membership::DRAIN_ACROSS_CUT_LINK,
    redis_bad_node::BLOCKED_FIRST_NODE,
    regional_stress::STALLED_REGION,
    regional_stress::ALL_DISKS_FAIL,
    redis_commits::LATE_COMMITS,
    redis_commits::MAJORITY_CRASH,
    redis_membership::SHUTDOWN_ACROSS_CUT_LINK,
    redis_logins::SCENARIO,
    redis_growth::WEEKS,
    redis_growth::SHRINKING_SETS,
    marked_saves::SCENARIO,
    key_rotation::SCENARIO,
];

/// Iterates over all scenarios: first the generated ones, then the regression tests.
pub fn all_scenarios() -> impl Iterator<Item = &'static Scenario> {
    GENERATED_SCENARIOS.iter().chain(REGRESSIONS.iter().map(|regression| &regression.scenario))
}

/// Returns whether the scenario `name` simulates complete nodes (`Full`) or only their core logic (`Core`) by
/// default. Redis scenarios use `Full`, a regression test uses the mode that found its bug, and all others
/// use `Core`.
#[must_use]
pub fn default_simulation_detail_level(name: &str) -> SimulationDetailLevel {
    if [late_save::SCENARIO.name, key_rotation::SCENARIO.name].contains(&name)
        || name.starts_with(REDIS_SCENARIO_PREFIX)
    {
        return SimulationDetailLevel::FullStack;
    }
    REGRESSIONS
        .iter()
        .find(|regression| regression.scenario.name == name)
        .map_or(SimulationDetailLevel::Core, |regression| regression.simulation_level)
}

/// Returns the scenario that is called `name`.
///
/// # Errors
/// Returns [`UnknownNameError`], which lists similar names or all names.
pub fn find_scenario(name: &str) -> Result<&'static Scenario, UnknownNameError> {
    find_by_name("scenario", name, all_scenarios().map(|scenario| (scenario.name, scenario)))
}

#[cfg(test)]
mod tests;
