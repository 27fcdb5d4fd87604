//! Checks that random plans send every session, directory and token RPC, and that each one succeeds.

use std::collections::BTreeSet;

use prost::Message;
use sojourn_sim::internal::coverage::AdmissionCoverage;
use sojourn_sim::internal::plan::{Action, LoginRpc, Query, SimulationDetailLevel, generate_simulation_plan};
use sojourn_sim::internal::record::{RequestResult, RunEvent};
use sojourn_sim::internal::run;

const PACKAGES: [&str; 3] = ["session", "directory", "token"];
const RUNS_MAX: usize = 5;

fn declared_rpcs() -> BTreeSet<String> {
    let files = prost_types::FileDescriptorSet::decode(sojourn_proto::FILE_DESCRIPTOR_SET).unwrap().file;
    let mut rpcs = BTreeSet::new();
    for package in PACKAGES {
        let files = files.iter().filter(|file| file.package() == format!("sojourn.{package}.v1"));
        let methods = files.flat_map(|file| &file.service).flat_map(|service| &service.method);
        rpcs.extend(methods.map(|method| format!("{package}.{}", method.name())));
    }
    rpcs
}

/// Returns the RPCs that an action sends. The client library sends session requests within a `Pipeline` stream.
fn rpcs_of(action: Action) -> &'static [&'static str] {
    match action {
        Action::Create | Action::Authenticate { rpc: LoginRpc::Create, .. } => &["session.Create"],
        Action::Read => &["session.Get", "session.Pipeline"],
        Action::BatchRead => &["session.BatchGet"],
        Action::SetAttribute { .. }
        | Action::RemoveAttribute { .. }
        | Action::AddToCounter { .. }
        | Action::AddSetMember { .. }
        | Action::RemoveSetMember { .. }
        | Action::SetClaim(_)
        | Action::RemoveClaim(_)
        | Action::SetMany(_)
        | Action::RemoveMany(_)
        | Action::Login { .. }
        | Action::Authenticate { rpc: LoginRpc::Update, .. } => &["session.Update"],
        Action::Touch => &["session.Touch"],
        Action::RotateId { .. } | Action::Authenticate { rpc: LoginRpc::Rotate, .. } => &["session.Rotate"],
        Action::Revoke => &["session.Revoke"],
        Action::Query(Query::SessionReceipt) => &["session.Receipt"],
        Action::ListSessions { .. } => &["directory.ListSessions"],
        Action::EndSession { .. } => &["directory.EndSession"],
        Action::LogOutEverywhere { .. } | Action::LogOutOthers { .. } => &["directory.EndAllSessions"],
        Action::LogOutNamespace => &["directory.EndNamespace"],
        Action::SetPolicy(_) => &["directory.SetPolicy"],
        Action::Query(Query::LogoutReceipt) => &["directory.Receipt"],
        // This query succeeds only after an erasure has.
        Action::Query(Query::ErasureReceipt) => &["directory.ErasePrincipal", "directory.GetErasureReceipt"],
        Action::Query(Query::GetPolicy) => &["directory.GetPolicy"],
        Action::Query(Query::ListPolicies) => &["directory.ListPolicies"],
        Action::Mint => &["token.Mint"],
        Action::Refresh => &["token.Refresh"],
        Action::Introspect => &["token.Introspect"],
        Action::Query(Query::GetKeys) => &["token.GetKeys"],
        Action::OidcLogout(_) => &[],
    }
}

#[test]
fn every_rpc_succeeds_in_a_random_plan() {
    let mut missing = declared_rpcs();
    let mut plans: Vec<_> =
        (0..40).map(|seed| generate_simulation_plan(seed, SimulationDetailLevel::FullStack)).collect();
    for _ in 0..RUNS_MAX {
        // Whole nodes are slow, so run the plan that promises the most.
        plans.sort_by_cached_key(|plan| {
            let planned = plan.operations.iter().flat_map(|operation| rpcs_of(operation.action));
            planned.filter(|rpc| missing.contains(**rpc)).collect::<BTreeSet<_>>().len()
        });
        let mut plan = plans.pop().unwrap();
        plan.faults.clear();
        let outcome = run(&plan, true).unwrap();
        assert_eq!(outcome.violation, None, "seed {}", plan.seed);
        let mut admission = AdmissionCoverage::default();
        admission.record_run(&outcome);
        if admission.run_counts().any(|case| case == ("check accepts a login proof", 1)) {
            missing.remove("directory.IssueLoginProof");
            missing.remove("directory.CheckPreviousSession");
        }
        for (_, event) in outcome.timeline {
            if let RunEvent::RequestCompleted { operation_index, result, .. } = event
                && !matches!(result, RequestResult::Rejected(_) | RequestResult::OutcomeUnknown)
                && let Some(operation) = plan.operations.get(operation_index)
            {
                missing.retain(|rpc| !rpcs_of(operation.action).contains(&rpc.as_str()));
            }
        }
        if missing.is_empty() {
            return;
        }
    }
    panic!("these RPCs were never generated, or never succeeded: {missing:?}");
}
