use super::*;
use crate::internal::plan::{Action, Fault, FaultClass, SimulationDetailLevel};
use crate::internal::plan_validation::validate_plan;
use crate::internal::scenarios;

/// Returns a plan with many faults and operations, few of which are needed for the fake failure.
fn large_plan() -> Plan {
    let mut plan = scenarios::find_scenario("swizzle-clog")
        .unwrap()
        .plan_for_seed(5, SimulationDetailLevel::Core)
        .unwrap();
    let other =
        scenarios::find_scenario("disk-full").unwrap().plan_for_seed(5, SimulationDetailLevel::Core).unwrap();
    plan.faults.extend(other.faults);
    plan.faults.sort_by_key(|planned| planned.start_at_ms);
    plan
}

/// Simulates a run that violates `I6` if the plan has a revocation and a full disk in the last region.
fn fake_run(plan: &Plan) -> Option<InvariantId> {
    validate_plan(plan).unwrap();
    let last = plan.shape.regions.len() - 1;
    let full_in_last = plan.faults.iter().any(|planned| match planned.fault {
        Fault::DiskFull { node } => {
            plan.shape.nodes_with_regions().any(|(placed, region)| placed == node && region == last)
        }
        _ => false,
    });
    let revoked = plan.operations.iter().any(|operation| operation.action == Action::Revoke);
    (full_in_last && revoked).then(|| "I6".to_owned())
}

#[test]
fn removes_everything_not_needed_for_failure() {
    let plan = large_plan();
    assert_eq!(fake_run(&plan).as_deref(), Some("I6"), "the seed must break the fake invariant");
    let mut steps = Vec::new();
    let shrunk = shrink_plan(plan.clone(), "I6", 10_000, fake_run, |progress| steps.push(progress));
    let small = &shrunk.smallest_plan;
    assert!(shrunk.is_minimal);
    assert_eq!(shrunk.run_count, steps.len() as u64);
    assert_eq!(small.fault_classes().collect::<Vec<_>>(), [FaultClass::DiskFull]);
    assert_eq!(small.operations.len(), 1);
    assert_eq!(small.operations[0].action, Action::Revoke);
    assert_eq!(
        (small.shape.regions.len(), small.shape.initial_node_count(), small.shape.session_count),
        (1, 1, 1)
    );
    assert!(small.chaos_duration_ms < 1_000 && plan.chaos_duration_ms == 60_000);
    assert!(small.shape.clock_offsets_ms.iter().all(|offset| *offset == 0));
    assert_eq!(validate_plan(small), Ok(()));
}

#[test]
fn rejects_candidates_that_violate_another_invariant() {
    let plan = large_plan();
    let faults = plan.faults.len();
    let run = |candidate: &Plan| Some(if candidate.faults.len() < faults { "I1" } else { "I6" }.to_owned());
    let shrunk = shrink_plan(plan, "I6", 10_000, run, |_| {});
    assert_eq!(shrunk.smallest_plan.faults.len(), faults);
    assert!(shrunk.smallest_plan.operations.is_empty());
}

#[test]
fn stops_at_run_limit() {
    let shrunk = shrink_plan(large_plan(), "I6", 7, fake_run, |_| {});
    assert_eq!(shrunk.run_count, 7);
    assert!(!shrunk.is_minimal);
    assert_eq!(fake_run(&shrunk.smallest_plan).as_deref(), Some("I6"));
}
