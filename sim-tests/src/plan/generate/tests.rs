use std::collections::BTreeSet;
use std::mem::discriminant;

use super::generate_simulation_plan;
use crate::internal::plan::{
    Action, CausalTokenChoice, Fault, FaultClass, LoginRpc, NodeId, OidcClaim, Plan, PlannedPolicy,
    Privileges, SessionIdChoice, SimulationDetailLevel, supported_fault_classes,
};

const SEED_COUNT: u64 = 2_000;

fn generate_plans(level: SimulationDetailLevel) -> impl Iterator<Item = Plan> {
    (0..SEED_COUNT).map(move |seed| generate_simulation_plan(seed, level))
}

#[test]
fn plan_is_determined_by_seed_and_level() {
    for level in [SimulationDetailLevel::Core, SimulationDetailLevel::FullStack] {
        assert_eq!(generate_simulation_plan(7, level), generate_simulation_plan(7, level));
        assert_ne!(generate_simulation_plan(7, level), generate_simulation_plan(8, level));
    }
    assert_ne!(
        generate_simulation_plan(7, SimulationDetailLevel::Core).operations,
        generate_simulation_plan(7, SimulationDetailLevel::FullStack).operations
    );
}

#[test]
fn generates_every_fault_class_and_action() {
    let mut classes = BTreeSet::new();
    let mut actions = Vec::new();
    let mut tokens = Vec::new();
    let mut graces = BTreeSet::new();
    let mut id_choices = Vec::new();
    for plan in generate_plans(SimulationDetailLevel::Core) {
        classes.extend(plan.fault_classes());
        for operation in &plan.operations {
            actions.push(discriminant(&operation.action));
            tokens.push(discriminant(&operation.causal_token));
            id_choices.push(operation.session_id_choice);
            if let Action::RotateId { grace_ms } = operation.action {
                graces.insert(grace_ms > 0);
            }
        }
    }
    assert_eq!(classes, supported_fault_classes(SimulationDetailLevel::Core).collect());
    actions.dedup();
    let all = [
        Action::Create,
        Action::SetAttribute { attribute_index: 0 },
        Action::RemoveAttribute { attribute_index: 0 },
        Action::AddToCounter { amount: 0 },
        Action::AddSetMember { member: 0 },
        Action::RemoveSetMember { member: 0 },
        Action::Login { principal: 0 },
        Action::Touch,
        Action::RotateId { grace_ms: 0 },
        Action::Revoke,
        Action::Read,
    ];
    assert!(all.iter().all(|action| actions.contains(&discriminant(action))));
    let all = [
        CausalTokenChoice::None,
        CausalTokenChoice::NewestFromThisClient,
        CausalTokenChoice::NewestFromAnyClient,
        CausalTokenChoice::Forged,
    ];
    assert!(all.iter().all(|token| tokens.contains(&discriminant(token))));
    assert_eq!(graces.len(), 2, "rotations must occur with and without a grace period");
    assert!([SessionIdChoice::Newest, SessionIdChoice::Previous].iter().all(|id| id_choices.contains(id)));
}

#[test]
fn generates_every_kind_of_login_and_ending() {
    let actions: Vec<Action> = generate_plans(SimulationDetailLevel::Core)
        .take(100)
        .flat_map(|plan| plan.operations)
        .map(|operation| operation.action)
        .collect();
    macro_rules! assert_generated {
    ($($pattern:pat),* $(,)?) => {
        $(assert!(actions.iter().any(|action| matches!(action, $pattern)), "{}", stringify!($pattern));)*
    };
}
    assert_generated!(
        Action::Authenticate { rpc: LoginRpc::Create, claim: Some(_), .. },
        Action::Authenticate { rpc: LoginRpc::Rotate, privileges: Privileges { level: 2.., .. }, .. },
        Action::Authenticate { rpc: LoginRpc::Update, privileges: Privileges { roles: 1.., .. }, .. },
        Action::Authenticate { privileges: Privileges { principal: None, .. }, .. },
        Action::SetClaim(_),
        Action::RemoveClaim(_),
        Action::RemoveMany(_),
        Action::LogOutOthers { .. },
        Action::EndSession { .. },
        Action::LogOutNamespace,
        Action::OidcLogout(OidcClaim::Sid(_)),
        Action::OidcLogout(OidcClaim::Sub(_)),
        Action::SetPolicy(PlannedPolicy { idle_timeout_ms: Some(_), .. }),
        Action::SetPolicy(PlannedPolicy { absolute_timeout_ms: Some(_), .. }),
        Action::SetPolicy(PlannedPolicy { sessions_max: Some(_), .. }),
    );
    assert!(actions.contains(&Action::SetPolicy(PlannedPolicy::default())));
}

#[test]
fn full_plans_contain_exactly_the_supported_fault_classes() {
    let classes: BTreeSet<FaultClass> = generate_plans(SimulationDetailLevel::FullStack)
        .flat_map(|plan| plan.fault_classes().collect::<Vec<_>>())
        .collect();
    assert_eq!(classes, supported_fault_classes(SimulationDetailLevel::FullStack).collect());
}

#[test]
fn every_plan_is_valid() {
    for plan in
        generate_plans(SimulationDetailLevel::Core).chain(generate_plans(SimulationDetailLevel::FullStack))
    {
        let shape = &plan.shape;
        assert!(shape.partition_count.is_power_of_two());
        assert!(
            shape.log_disk_bytes_max >= 4 * shape.log_block_bytes_max as u64
                && shape.log_block_bytes_max >= 1_024
        );
        assert!(shape.idle_timeout_ms <= shape.absolute_timeout_ms && shape.idle_timeout_ms >= 1_000);
        assert_eq!(shape.clock_offsets_ms.len(), usize::from(shape.initial_node_count()));
        let half = (shape.clock_offset_ms_max / 2) as i64;
        assert!(shape.clock_offsets_ms.iter().all(|offset| offset.abs() <= half));
        assert!(plan.operations.is_sorted_by_key(|operation| operation.at_ms));
        assert!(plan.faults.is_sorted_by_key(|planned| planned.start_at_ms));
        for operation in &plan.operations {
            assert!(operation.at_ms < plan.chaos_duration_ms && operation.client_index < shape.client_count);
            assert!(operation.session.0 < shape.session_count);
        }
        for planned in &plan.faults {
            assert!(
                planned.start_at_ms + planned.lasts_ms < plan.chaos_duration_ms && planned.lasts_ms >= 200
            );
            assert_valid_fault(&planned.fault, shape.initial_node_count(), shape.regions.len() as u16);
        }
    }
}

fn assert_valid_fault(fault: &Fault, nodes: u16, regions: u16) {
    let assert_valid_node = |node: &NodeId| assert!(node.0 < nodes, "{fault:?}");
    match fault {
        Fault::RegionCut { region, .. }
        | Fault::RegionPowerLoss { region }
        | Fault::RegionLost { region }
        | Fault::AddNode { region }
        | Fault::WrongKey { region }
        | Fault::Restore { region }
        | Fault::Overload { region } => assert!(*region < regions),
        Fault::NodesMoved { nodes } => assert!(!nodes.is_empty()),
        Fault::Partition { left, .. } => assert!(!left.is_empty() && left.len() < usize::from(nodes)),
        Fault::Bridge { node, left } => {
            assert_valid_node(node);
            assert!(!left.is_empty() && left.len() < usize::from(nodes) - 1 && !left.contains(node));
        }
        Fault::OneWay { from, to } | Fault::Clog { from, to } | Fault::Reset { a: from, b: to } => {
            assert_valid_node(from);
            assert_valid_node(to);
            assert_ne!(from, to);
        }
        Fault::Loss { permille } | Fault::Duplicate { permille } | Fault::Reorder { permille } => {
            assert!((1..=1_000).contains(permille));
        }
        Fault::PowerLoss { node, .. }
        | Fault::ClockStep { node, .. }
        | Fault::WipedNode { node }
        | Fault::RemoveNode { node }
        | Fault::DrainNode { node }
        | Fault::RetireNode { node }
        | Fault::ReplaceNode { node } => assert_valid_node(node),
        _ => {}
    }
}

#[test]
fn full_plans_meet_minimum_fault_count_and_duration() {
    for plan in generate_plans(SimulationDetailLevel::FullStack) {
        assert!(plan.faults.len() >= 25, "seed {} has {}", plan.seed, plan.faults.len());
        assert!(plan.chaos_duration_ms >= 60_000);
    }
}

#[test]
fn limits_disruptive_faults_per_plan() {
    for plan in
        generate_plans(SimulationDetailLevel::Core).chain(generate_plans(SimulationDetailLevel::FullStack))
    {
        let count = |wanted_classes: &[FaultClass]| {
            plan.fault_classes().filter(|class| wanted_classes.contains(class)).count()
        };
        let permanent_losses = [
            FaultClass::RegionLost,
            FaultClass::RemoveNode,
            FaultClass::RetireNode,
            FaultClass::ReplaceNode,
            FaultClass::RemovedNodeReturns,
            FaultClass::WipedNode,
        ];
        assert!(count(&permanent_losses) <= 1);
        assert!(count(&[FaultClass::AddNode]) <= 2);
        assert!(count(&[FaultClass::RollingRestart]) <= 1);
    }
}
