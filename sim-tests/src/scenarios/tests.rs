use std::collections::BTreeSet;

use super::*;
use crate::internal::plan_validation::validate_plan;

#[test]
fn names_are_unique() {
    let names: BTreeSet<&str> = all_scenarios().map(|scenario| scenario.name).collect();
    assert_eq!(names.len(), all_scenarios().count());
}

#[test]
fn generated_scenarios_are_valid_at_both_levels() {
    for scenario in GENERATED_SCENARIOS {
        for (seed, level) in (0..50)
            .flat_map(|seed| [(seed, SimulationDetailLevel::Core), (seed, SimulationDetailLevel::FullStack)])
        {
            let plan = scenario.plan_for_seed(seed, level).unwrap();
            assert_eq!(validate_plan(&plan), Ok(()), "{} {seed}", scenario.name);
            assert!(!plan.faults.is_empty() && plan.operations.len() > 50, "{} {seed}", scenario.name);
            assert!(
                plan.operations.iter().all(|operation| operation.at_ms < plan.chaos_duration_ms),
                "{}",
                scenario.name
            );
            assert!(
                plan.faults.iter().all(|fault| fault.start_at_ms + fault.lasts_ms < plan.chaos_duration_ms)
            );
        }
    }
}

#[test]
fn regression_plans_are_valid() {
    for RegressionTest { scenario, seed, simulation_level } in REGRESSIONS {
        let plan = scenario.plan_for_seed(*seed, *simulation_level).unwrap();
        assert_eq!(validate_plan(&plan), Ok(()), "{}", scenario.name);
        assert!(!plan.faults.is_empty() || !plan.operations.is_empty(), "{}", scenario.name);
    }
}

#[test]
fn plan_is_determined_by_seed() {
    for scenario in GENERATED_SCENARIOS {
        let plan = |seed| scenario.plan_for_seed(seed, SimulationDetailLevel::Core).unwrap();
        assert_eq!(plan(7), plan(7), "{}", scenario.name);
        assert_ne!(plan(7).operations, plan(8).operations, "{}", scenario.name);
    }
}

#[test]
fn a_stored_plan_runs_under_any_seed() {
    let plan = find_scenario("disk-full").unwrap().plan_for_seed(3, SimulationDetailLevel::Core).unwrap();
    let json: &'static str = serde_json::to_string(&plan).unwrap().leak();
    let regression =
        RegressionTest::from_json("once-failed", "It failed once.", (3, SimulationDetailLevel::Core), json);
    let reloaded = regression.scenario.plan_for_seed(4, SimulationDetailLevel::FullStack).unwrap();
    assert_eq!(
        (reloaded.seed, reloaded.level, reloaded.scenario.as_deref()),
        (4, SimulationDetailLevel::FullStack, Some("once-failed"))
    );
    assert_eq!(reloaded.faults, plan.faults);
    let invalid = RegressionTest::from_json("broken", "", (0, SimulationDetailLevel::Core), "{");
    assert!(
        invalid
            .scenario
            .plan_for_seed(0, SimulationDetailLevel::Core)
            .unwrap_err()
            .to_string()
            .contains("broken")
    );
}

#[test]
fn unknown_scenario_error_suggests_similar_names() {
    let message = find_scenario("region-cutt").unwrap_err().to_string();
    assert!(message.contains("did you mean region-cut"), "{message}");
}
