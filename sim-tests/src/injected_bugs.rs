//! Searches for seeds that expose injected bugs, which shows that the simulator can detect real ones.

use sojourn_node::injected_bugs::InjectedBug;

use crate::name_lookup::{UnknownNameError, find_by_name};
use crate::plan::{Plan, SimulationDetailLevel, generate_simulation_plan};
use crate::scenarios::{self, Scenario};
use crate::{RunFailure, run, run_with_injected_bug};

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

/// Returns the simulation level that can expose `bug`: `Core` if the bug is in the core logic, and otherwise
/// `Full`, which simulates whole nodes.
#[must_use]
pub fn detail_level_that_exposes_bug(bug: InjectedBug) -> SimulationDetailLevel {
    if bug.is_in_core() { SimulationDetailLevel::Core } else { SimulationDetailLevel::FullStack }
}

/// Returns the injected bug that is called `name`.
///
/// # Errors
/// Returns [`UnknownNameError`], which lists similar names or all names.
pub fn find_bug(name: &str) -> Result<InjectedBug, UnknownNameError> {
    find_by_name("injected bug", name, InjectedBug::ALL.iter().map(|bug| (bug.name(), *bug)))
}

/// Tries seeds from 0 upward until a run fails with the bug and passes without it. Returns `None` if the
/// first `seeds_max` seeds do not expose the bug.
///
/// If `scenario` is set, every run follows that scenario.
pub fn search_for_bug(bug: InjectedBug, scenario: Option<&Scenario>, seeds_max: u64) -> Option<BugDetection> {
    (0..seeds_max).find_map(|seed_that_exposed_bug| {
        let plan = generate_plan_to_expose_bug(bug, scenario, seed_that_exposed_bug);
        let failure = RunFailure::from_result(&plan, &run_with_injected_bug(&plan, bug))?;
        // A plan that also fails without the bug has found a real problem, and says nothing about the
        // injected one.
        let passes_without_bug = RunFailure::from_result(&plan, &run(&plan, false)).is_none();
        passes_without_bug.then_some(BugDetection {
            seeds_tried: seed_that_exposed_bug + 1,
            seed_that_exposed_bug,
            invariant_id: failure.invariant_id,
        })
    })
}

/// Generates a simulation plan from `seed` that may expose the injected `bug`. The plan follows `scenario` if
/// one is given. Otherwise, the plan is random, unless random plans rarely expose this bug: then it follows a
/// scenario chosen for the bug.
fn generate_plan_to_expose_bug(bug: InjectedBug, scenario: Option<&Scenario>, seed: u64) -> Plan {
    let level = detail_level_that_exposes_bug(bug);
    let default_scenario = match bug {
        InjectedBug::QuorumReadIsNotMerged => Some("reads-of-all-replicas"),
        InjectedBug::FilterIsEmptyAtStart => Some("login-after-a-restart"),
        InjectedBug::NamespaceEndIsNotJudged => Some("end-of-a-namespace"),
        InjectedBug::SessionsMaxSparesOne => Some("more-logins-than-allowed"),
        InjectedBug::IdleIsEndedUnasked => Some("use-behind-a-cut"),
        InjectedBug::DigestsAreNotTold => Some("record-of-a-removed-node"),
        InjectedBug::GraceOutlivesLogin => Some("login-after-a-rotation"),
        InjectedBug::TransferIsNotConfirmed => Some("waits-for-a-transfer"),
        InjectedBug::TokenForgetsRepairs => Some("reads-behind-a-repair"),
        InjectedBug::ClockGoesBackAtStart => Some("restarts-with-a-slow-clock"),
        InjectedBug::StampsStayAhead => Some("alone-with-a-wrong-clock"),
        InjectedBug::TokenForgetsAtStart => Some("restarts-behind-a-repair"),
        InjectedBug::TokenForgetsTransfers => Some("reads-during-a-transfer"),
        InjectedBug::ReceiptOfOwnVector => Some("logout-found-done"),
        InjectedBug::DenialIsNotAsked | InjectedBug::SilenceIsADenial => Some("ahead-of-replication"),
        InjectedBug::OverIsNotMerged => Some("logout-that-came-too-late"),
        InjectedBug::GoneIsWaitedFor | InjectedBug::OverIsWaitedFor => {
            Some("damaged-when-all-others-dropped-it")
        }
        InjectedBug::HandoverIsAssumed => Some("retired-behind-a-cut"),
        InjectedBug::NextLayoutIsForgotten | InjectedBug::ReleaseForgetsNumbers => Some("drained-and-back"),
        InjectedBug::FounderFoundsAgain => Some("founder-loses-its-disk"),
        InjectedBug::KeysLookAlike => Some("wrong-key"),
        InjectedBug::NewAddressIsNotHeard => Some("most-nodes-move"),
        InjectedBug::ReturningNodeServesEarly => Some("returning-node"),
        InjectedBug::ZonesAreIgnored => Some("zone-lost"),
        InjectedBug::LateSaveBeginsAnew => Some("late-save"),
        InjectedBug::LeaseSkipsListedWrites => Some("redis-long-freeze"),
        InjectedBug::StaleSaveIsStored
        | InjectedBug::AckSkipsReplicas
        | InjectedBug::ReadWithoutLease
        | InjectedBug::CommitSkipsVersionCheck
        | InjectedBug::KeyLockIsIgnored
        | InjectedBug::MergeIgnoresGenerations
        | InjectedBug::WatchIsIgnored
        | InjectedBug::WriteWaitsForAllRegions => Some("redis-failover"),
        _ => None,
    };
    let selected = scenario.or_else(|| scenarios::find_scenario(default_scenario?).ok());
    selected
        .and_then(|selected| selected.plan_for_seed(seed, level).ok())
        .unwrap_or_else(|| generate_simulation_plan(seed, level))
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
