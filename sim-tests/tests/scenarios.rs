//! Runs every scenario with a few seeds. To run more seeds, use `sojourn-sim run --scenario NAME`.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use sojourn_sim::plan::Level;
use sojourn_sim::scenarios::{FOUND, SCENES, Scenario, level_of};
use sojourn_sim::{Failing, run};

const SEEDS: u64 = 2;

fn hold(scenario: &Scenario, seed: u64, level: Level) {
    let plan = scenario.plan(seed, level).unwrap();
    let failing = Failing::of(&plan, &run(&plan, false));
    assert_eq!(failing, None, "{} with seed {seed}", scenario.name);
}

#[test]
fn every_scene_holds() {
    for scenario in SCENES {
        for seed in 0..SEEDS {
            hold(scenario, seed, level_of(scenario.name));
        }
    }
}

#[test]
fn no_past_failure_comes_back() {
    for found in FOUND {
        hold(&found.scenario, found.seed, found.level);
    }
}
