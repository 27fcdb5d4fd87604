//! Runs every scenario with a few seeds. To run more seeds, use `sojourn-sim run --scenario NAME`.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use sojourn_sim::plan::SimulationDetailLevel;
use sojourn_sim::scenarios::{GENERATED_SCENARIOS, REGRESSIONS, Scenario, default_simulation_detail_level};
use sojourn_sim::{RunFailure, run};

const SEEDS_PER_SCENARIO: u64 = 2;

fn assert_scenario_passes(scenario: &Scenario, seed: u64, level: SimulationDetailLevel) {
    let plan = scenario.plan_for_seed(seed, level).unwrap();
    let failure = RunFailure::from_result(&plan, &run(&plan, false));
    assert_eq!(failure, None, "{} with seed {seed}", scenario.name);
}

#[test]
fn generated_scenarios_pass() {
    for scenario in GENERATED_SCENARIOS {
        for seed in 0..SEEDS_PER_SCENARIO {
            assert_scenario_passes(scenario, seed, default_simulation_detail_level(scenario.name));
        }
    }
}

#[test]
fn regression_plans_pass() {
    for regression in REGRESSIONS {
        assert_scenario_passes(&regression.scenario, regression.seed, regression.simulation_level);
    }
}
