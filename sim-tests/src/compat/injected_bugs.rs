//! Searches for seeds that expose injected bugs.

use sojourn_node::injected_bugs::InjectedBug;

use crate::compat::convert::Released;
use crate::compat::plan::SimulationDetailLevel;
use crate::compat::scenarios::Scenario;
use crate::internal::injected_bugs as current;
pub use crate::internal::injected_bugs::BugDetection;
use crate::name_lookup::{UnknownNameError, find_by_name};

/// Returns the simulation level that can expose `bug`.
pub fn detail_level_that_exposes_bug(bug: InjectedBug) -> SimulationDetailLevel {
    current::detail_level_that_exposes_bug(bug.into())
}

/// Returns the injected bug that is called `name`.
pub fn find_bug(name: &str) -> Result<InjectedBug, UnknownNameError> {
    find_by_name("injected bug", name, InjectedBug::ALL.iter().map(|bug| (bug.name(), *bug)))
}

/// Looks for a run that fails with the bug and passes without it, among `seeds_max` seeds.
pub fn search_for_bug(bug: InjectedBug, scenario: Option<&Scenario>, seeds_max: u64) -> Option<BugDetection> {
    match scenario {
        None => current::search_for_bug(bug.into(), None, seeds_max),
        Some(scenario) => current::search_plans(bug.into(), 0, seeds_max, |seed, level| {
            Some(scenario.plan_for_seed(seed, level).ok()?.widen())
        }),
    }
}
