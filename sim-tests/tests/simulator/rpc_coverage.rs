//! Checks that random plans send every RPC of an application, and every other RPC that changes the cluster.

use std::collections::BTreeSet;

use prost::Message;
use sojourn_sim::internal::coverage::AdmissionCoverage;
use sojourn_sim::internal::plan::{
    Action, FaultClass, LoginRpc, Query, SimulationDetailLevel, generate_simulation_plan,
};
use sojourn_sim::internal::record::{RequestResult, RunEvent};
use sojourn_sim::internal::run;

const PACKAGES: [&str; 3] = ["session", "directory", "token"];
/// Only nodes send these, in every run.
const PEER_PACKAGES: [&str; 2] = ["membership", "replication"];
/// The other RPCs that change no data. `SetLogFilter` changes only the logging of a process, which simulated nodes lack.
const READ_ONLY_RPCS: [&str; 16] = [
    "access.ListApiKeys",
    "access.ListCertificates",
    "access.ListGrants",
    "access.ListRedisRules",
    "access.ExportAccessRules",
    "cluster.GetStatus",
    "cluster.ListMembers",
    "cluster.GetLayout",
    "cluster.WatchLayout",
    "cluster.PlanNodeChange",
    "cluster.SetLogFilter",
    "export.Export",
    "export.ListNamespaces",
    "export.GetBackupInfo",
    "feed.Watch",
    "feed.Explain",
];
const RUNS_MAX: usize = 5;

fn declared_rpcs(includes_package: impl Fn(&str) -> bool) -> BTreeSet<String> {
    let files = prost_types::FileDescriptorSet::decode(sojourn_proto::FILE_DESCRIPTOR_SET).unwrap().file;
    let mut rpcs = BTreeSet::new();
    for file in &files {
        let package = file.package().strip_prefix("sojourn.").and_then(|name| name.strip_suffix(".v1"));
        if let Some(package) = package.filter(|package| includes_package(package)) {
            let methods = file.service.iter().flat_map(|service| &service.method);
            rpcs.extend(methods.map(|method| format!("{package}.{}", method.name())));
        }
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
    let mut missing = declared_rpcs(|package| PACKAGES.contains(&package));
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

#[test]
fn every_administrative_change_gets_a_response_in_a_random_plan() {
    let mut missing =
        declared_rpcs(|package| !PACKAGES.contains(&package) && !PEER_PACKAGES.contains(&package));
    assert!(READ_ONLY_RPCS.iter().all(|rpc| missing.remove(*rpc)));
    let plans = || (0..200).map(|seed| generate_simulation_plan(seed, SimulationDetailLevel::FullStack));
    // The seed selects the operator's requests. Those of the second plan include a restore.
    let restoring = plans().find(|plan| {
        plan.seed % 4 == 3 && plan.faults.iter().any(|planned| planned.fault.class() == FaultClass::Restore)
    });
    for mut plan in [plans().nth(1).unwrap(), restoring.unwrap()] {
        plan.faults.retain(|planned| planned.fault.class() == FaultClass::Restore);
        let outcome = run(&plan, true).unwrap();
        assert_eq!(outcome.violation, None, "seed {}", plan.seed);
        for (_, event) in outcome.timeline {
            if let RunEvent::AdministratorGotResponse { rpc } = event {
                missing.remove(rpc);
            }
        }
    }
    assert_eq!(missing, BTreeSet::new());
}
