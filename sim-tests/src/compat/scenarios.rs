//! Named sequences of faults and requests.

use crate::compat::convert::narrow_whole;
use crate::compat::plan::{PLAN_VERSION, Plan, SimulationDetailLevel};
use crate::internal::scenarios as current;
pub use crate::internal::scenarios::{InvalidStoredPlan, default_simulation_detail_level};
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

/// A regression test that replays a simulation that once violated an invariant. It stores the scenario, the
/// random seed, and whether to simulate the full server or only the core logic.
#[derive(Clone, Copy, Debug)]
pub struct RegressionTest {
    /// The scenario that reproduces the bug: its name, its description and its stored simulation plan.
    pub scenario: Scenario,
    /// The seed of the run that failed.
    pub seed: u64,
    /// Whether the run that failed simulated only the core logic or whole nodes.
    pub simulation_level: SimulationDetailLevel,
}

impl RegressionTest {
    /// Creates a regression test from a plan in JSON format.
    #[must_use]
    pub const fn from_json(
        name: &'static str,
        description: &'static str,
        (seed, simulation_level): (u64, SimulationDetailLevel),
        json: &'static str,
    ) -> Self {
        Self {
            scenario: Scenario { name, description, plan_source: PlanSource::StoredJson(json) },
            seed,
            simulation_level,
        }
    }
}

fn generate<const INDEX: usize>(seed: u64, level: SimulationDetailLevel) -> Plan {
    match current::GENERATED_SCENARIOS[INDEX].plan_source {
        current::PlanSource::Generated(generate) => narrow_whole(&generate(seed, level)),
        current::PlanSource::StoredJson(_) => unreachable!("stored plans have their own list"),
    }
}

const fn generated<const INDEX: usize>() -> Scenario {
    let current::Scenario { name, description, .. } = current::GENERATED_SCENARIOS[INDEX];
    Scenario { name, description, plan_source: PlanSource::Generated(generate::<INDEX>) }
}

const fn stored<const INDEX: usize>() -> RegressionTest {
    let current::RegressionTest { scenario, seed, simulation_level } = current::REGRESSIONS[INDEX];
    let current::PlanSource::StoredJson(json) = scenario.plan_source else { unreachable!() };
    RegressionTest::from_json(scenario.name, scenario.description, (seed, simulation_level), json)
}

macro_rules! entries {
    ($convert:ident: $($index:literal)*) => { &[$($convert::<$index>()),*] };
}

/// The scenarios that generate their plans from a seed.
pub const GENERATED_SCENARIOS: &[Scenario] = entries! { generated:
    0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23 24 25 26 27 28 29 30 31 32 33 34 35 36
    37 38 39 40 41 42 43 44 45 46 47 48 49 50
};

/// The stored plans that once exposed a bug.
pub const REGRESSIONS: &[RegressionTest] = entries! { stored:
    0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23 24 25
};

/// Iterates over all scenarios: first the generated ones, then the regression tests.
pub fn all_scenarios() -> impl Iterator<Item = &'static Scenario> {
    GENERATED_SCENARIOS.iter().chain(REGRESSIONS.iter().map(|regression| &regression.scenario))
}

/// Returns the scenario that is called `name`.
///
/// # Errors
/// Returns [`UnknownNameError`], which lists similar names or all names.
pub fn find_scenario(name: &str) -> Result<&'static Scenario, UnknownNameError> {
    find_by_name("scenario", name, all_scenarios().map(|scenario| (scenario.name, scenario)))
}
