//! Formats a whole plan as text.

use std::collections::BTreeMap;

use super::{ClusterNames, describe_fault, format_count, format_duration_ms};
use crate::internal::plan::{
    Action, LatencyRange, Plan, PlannedFault, SimClusterConfig, SimulationDetailLevel,
};

/// Describes a plan as lines of text: its seed, cluster, latencies, workload and fault schedule.
#[must_use]
pub fn describe_plan(plan: &Plan) -> Vec<String> {
    let names = ClusterNames::new(&plan.shape);
    let mut lines = vec![
        describe_seed_and_scenario(plan),
        describe_cluster(&plan.shape),
        describe_latencies(&plan.shape),
        describe_workload(plan),
    ];
    if plan.faults.is_empty() {
        lines.push("Faults: none.".to_owned());
    } else {
        let faults = plan.faults.len() as u64;
        lines.push(format!("Schedule of {} (start time and duration):", format_count(faults, "fault")));
        lines.extend(plan.faults.iter().map(|planned| format_fault_schedule_line(planned, &names)));
    }
    lines.push(format!(
        "After all faults end, the replicas must converge within {}.",
        format_duration_ms(plan.converge_ms_max)
    ));
    lines
}

fn describe_seed_and_scenario(plan: &Plan) -> String {
    let level = match plan.level {
        SimulationDetailLevel::Core => "core level",
        SimulationDetailLevel::FullStack => "full level",
    };
    let source = match &plan.scenario {
        Some(name) => format!("scenario {name}"),
        None => "random plan".to_owned(),
    };
    format!("Seed {}, {level}, {source}, plan version {}.", plan.seed, plan.version)
}

fn describe_cluster(shape: &SimClusterConfig) -> String {
    let regions: Vec<String> = shape
        .regions
        .iter()
        .map(|region| format!("{} ({})", region.name, format_count(region.initial_node_count, "node")))
        .collect();
    format!(
        "Cluster: {}; {} per region, {}; idle timeout {}, absolute timeout {}.",
        regions.join(", "),
        format_count(shape.replicas_per_region, "replica"),
        format_count(shape.partition_count, "partition"),
        format_duration_ms(shape.idle_timeout_ms),
        format_duration_ms(shape.absolute_timeout_ms),
    )
}

fn describe_latencies(shape: &SimClusterConfig) -> String {
    format!(
        "Latency: {} within a region, {} between regions, {} per fsync.",
        format_latency_range(shape.lan_latency),
        format_latency_range(shape.wan_latency),
        format_latency_range(shape.fsync_latency)
    )
}

fn format_latency_range(latency: LatencyRange) -> String {
    let ms = |us: u64| us as f64 / 1_000.0;
    format!("{} to {} ms", ms(latency.latency_us_min), ms(latency.latency_us_max))
}

fn describe_workload(plan: &Plan) -> String {
    let mut by_kind: BTreeMap<&str, u64> = BTreeMap::new();
    for operation in &plan.operations {
        *by_kind.entry(action_name(operation.action)).or_default() += 1;
    }
    let kinds: Vec<String> =
        by_kind.iter().map(|(kind, request_count)| format!("{request_count} {kind}")).collect();
    let listed = if kinds.is_empty() { String::new() } else { format!(": {}", kinds.join(", ")) };
    format!(
        "Workload: {} from {} on {} over {}{listed}.",
        format_count(plan.operations.len() as u64, "request"),
        format_count(plan.shape.client_count, "client"),
        format_count(plan.shape.session_count, "session"),
        format_duration_ms(plan.chaos_duration_ms),
    )
}

/// Returns the name of a request's action, such as `set`, without its parameters.
fn action_name(action: Action) -> &'static str {
    match action {
        Action::Create => "create",
        Action::SetAttribute { .. } | Action::SetClaim(_) | Action::SetMany(_) => "set",
        Action::RemoveAttribute { .. } | Action::RemoveClaim(_) | Action::RemoveMany(_) => "remove",
        Action::AddToCounter { .. } => "add",
        Action::AddSetMember { .. } => "add-member",
        Action::RemoveSetMember { .. } => "remove-member",
        Action::Login { .. } | Action::Authenticate { .. } => "login",
        Action::LogOutEverywhere { .. } | Action::LogOutOthers { .. } => "global-logout",
        Action::LogOutNamespace => "namespace-logout",
        Action::Touch => "touch",
        Action::RotateId { .. } => "rotate",
        Action::Revoke => "revoke",
        Action::Read | Action::BatchRead => "read",
        Action::EndSession { .. } => "end-session",
        Action::OidcLogout(_) => "oidc-logout",
        Action::SetPolicy(_) => "policy",
        Action::ListSessions { .. } => "list",
        Action::Mint => "mint",
        Action::Refresh => "refresh",
        Action::Introspect => "introspect",
        Action::Query(_) => "query",
    }
}

fn format_fault_schedule_line(planned: &PlannedFault, names: &ClusterNames) -> String {
    format!(
        "  {:>7}  for {:>7}: {}",
        format_duration_ms(planned.start_at_ms),
        format_duration_ms(planned.lasts_ms),
        describe_fault(&planned.fault, names)
    )
}
