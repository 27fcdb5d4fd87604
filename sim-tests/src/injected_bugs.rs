//! Searches for seeds that expose injected bugs, which shows that the simulator can detect real ones.

use std::collections::BTreeMap;

use serde::Deserialize;
use sojourn_node::internal::model::injected_bugs::InjectedBug;

use crate::internal::plan::{Plan, SimulationDetailLevel, generate_simulation_plan};
use crate::internal::scenarios::{self, Scenario};
use crate::internal::{RunFailure, run, run_with_injected_bug};
use crate::name_lookup::{UnknownNameError, find_by_name};

/// The plan that detected an injected bug when it was recorded.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct RecordedPlan {
    /// The scenario that generates the plan. Without one, the plan is random.
    scenario: Option<String>,
    /// Set for a bug in the core logic that only the requests of whole nodes expose.
    level: Option<SimulationDetailLevel>,
    seed: u64,
}

fn recorded_plan(bug: InjectedBug) -> Option<RecordedPlan> {
    let mut plans: BTreeMap<String, RecordedPlan> =
        toml::from_str(include_str!("../detecting-plans.toml")).ok()?;
    plans.remove(bug.name())
}

/// The seed and invariant with which the simulator detected a deliberately injected bug.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BugDetection {
    /// The number of seeds that were tried, including the one that exposed the bug.
    pub seeds_tried: u64,
    /// The seed that exposed the bug.
    pub seed_that_exposed_bug: u64,
    /// The ID of the violated invariant, or `panic` if the run did not finish.
    pub invariant_id: String,
}

/// Returns the simulation level that can expose `bug`: that of its recorded plan, or else the lowest level that
/// runs the bug's code.
#[must_use]
pub fn detail_level_that_exposes_bug(bug: InjectedBug) -> SimulationDetailLevel {
    let lowest =
        if bug.is_in_core() { SimulationDetailLevel::Core } else { SimulationDetailLevel::FullStack };
    recorded_plan(bug).and_then(|plan| plan.level).unwrap_or(lowest)
}

/// Returns the injected bug that is called `name`.
///
/// # Errors
/// Returns [`UnknownNameError`], which lists similar names or all names.
pub fn find_bug(name: &str) -> Result<InjectedBug, UnknownNameError> {
    find_by_name("injected bug", name, InjectedBug::ALL.iter().map(|bug| (bug.name(), *bug)))
}

/// Looks for a run that fails with the bug and passes without it. Returns `None` if `seeds_max` seeds do not
/// expose the bug.
///
/// The bug's plan in `detecting-plans.toml` runs first. Any change to the node can shift the timing of a run, so
/// seeds from 0 upward follow. If `scenario` is set, it replaces the recorded plan.
pub fn search_for_bug(bug: InjectedBug, scenario: Option<&Scenario>, seeds_max: u64) -> Option<BugDetection> {
    let recorded = match scenario {
        Some(_) => RecordedPlan::default(),
        None => recorded_plan(bug)?,
    };
    let scenario =
        scenario.or(recorded.scenario.as_deref().map(scenarios::find_scenario).transpose().ok()?);
    search_plans(bug, recorded.seed, seeds_max, |seed, level| match scenario {
        Some(scenario) => scenario.plan_for_seed(seed, level).ok(),
        None => Some(generate_simulation_plan(seed, level)),
    })
}

pub(crate) fn search_plans(
    bug: InjectedBug,
    first_seed: u64,
    seeds_max: u64,
    plan_for_seed: impl Fn(u64, SimulationDetailLevel) -> Option<Plan>,
) -> Option<BugDetection> {
    let level = detail_level_that_exposes_bug(bug);
    let seeds = std::iter::once(first_seed).chain((0..).filter(|seed| *seed != first_seed));
    (1..=seeds_max).zip(seeds).find_map(|(seeds_tried, seed_that_exposed_bug)| {
        let plan = plan_for_seed(seed_that_exposed_bug, level)?;
        let failure = RunFailure::from_result(&plan, &run_with_injected_bug(&plan, bug))?;
        // A plan that also fails without the bug has found a real problem, and says nothing about the
        // injected one.
        let passes_without_bug = RunFailure::from_result(&plan, &run(&plan, false)).is_none();
        passes_without_bug.then_some(BugDetection {
            seeds_tried,
            seed_that_exposed_bug,
            invariant_id: failure.invariant_id,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_injected_bug_by_name() {
        assert_eq!(find_bug("acknowledge-before-sync"), Ok(InjectedBug::AcknowledgeBeforeSync));
        assert!(find_bug("acknowledge-before-synk").unwrap_err().to_string().contains("did you mean"));
    }
}
