//! Searches for seeds that expose injected bugs, which shows that the simulator can detect real ones.

use sojourn_node::injected_bugs::InjectedBug;

use crate::names::{Unknown, find_in};
use crate::plan::{Level, Plan, draw};
use crate::scenarios::{self, Scenario};
use crate::{Failing, run, run_planted};

/// The result of a search that detected an injected bug.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Find {
    /// The number of seeds that were tried, including the one that exposed the bug.
    pub seeds: u64,
    /// The seed that exposed the bug.
    pub seed: u64,
    /// The ID of the violated invariant, or `panic` if the run did not finish.
    pub invariant: String,
}

/// Returns the simulation level at which to search for an injected bug.
#[must_use]
pub fn level_of(plant: InjectedBug) -> Level {
    if plant.is_in_core() { Level::Core } else { Level::Full }
}

/// Returns the injected bug that is called `name`.
///
/// # Errors
/// Returns [`UnknownName`], which lists similar names or all names.
pub fn find(name: &str) -> Result<InjectedBug, Unknown> {
    find_in("injected bug", name, InjectedBug::ALL.iter().map(|plant| (plant.name(), *plant)))
}

/// Tries seeds from 0 upward until a run fails with the bug and passes without it. Returns `None` if the
/// first `seeds_max` seeds do not expose the bug.
///
/// If `scenario` is set, it supplies the plans.
pub fn hunt(plant: InjectedBug, scenario: Option<&Scenario>, seeds_max: u64) -> Option<Find> {
    (0..seeds_max).find_map(|seed| {
        let plan = plan_of(plant, scenario, seed);
        let failing = Failing::of(&plan, &run_planted(&plan, plant))?;
        // A plan that also fails without the bug has found a real problem, and says nothing about the
        // injected one.
        let is_due_to_the_plant = Failing::of(&plan, &run(&plan, false)).is_none();
        is_due_to_the_plant.then_some(Find { seeds: seed + 1, seed, invariant: failing.invariant })
    })
}

/// Returns the plan to run for a seed. Without an explicit `scenario`, the plan is random, except for bugs
/// that random plans rarely expose. Each of those bugs has a default scenario.
fn plan_of(plant: InjectedBug, scenario: Option<&Scenario>, seed: u64) -> Plan {
    let level = level_of(plant);
    let shows_in = match plant {
        InjectedBug::QuorumReadIsNotMerged => Some("reads-of-all-replicas"),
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
    let scene = scenario.or_else(|| scenarios::find(shows_in?).ok());
    scene.and_then(|scene| scene.plan(seed, level).ok()).unwrap_or_else(|| draw(seed, level))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plants_are_found_by_name() {
        assert_eq!(find("acknowledge-before-sync"), Ok(InjectedBug::AcknowledgeBeforeSync));
        assert!(find("acknowledge-before-synk").unwrap_err().to_string().contains("did you mean"));
    }
}
