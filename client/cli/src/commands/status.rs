//! The `sojourn status` command, which summarizes the health of all nodes.

use serde_json::json;
use sojourn_client::cluster_types::{ExcludedNode, GetStatusResponse, InSyncStatus};
use sojourn_node::internal::describe_build;
use sojourn_node::internal::fault_label;
use sojourn_toolkit::cluster::{
    ClusterLocation, DigestComparison, NodeStatusView, compare_digests, fetch_member_views,
};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::output::{Output, Table, format_byte_size};
use std::collections::BTreeSet;

use super::members::REQUEST_TIMEOUT;
use crate::args::StatusArgs;
use crate::doctor::{Finding, ProblemKind, diagnose_cluster, find_notices, in_sync_sets};
use crate::time_format::format_duration_ms;

/// Prints the status of every node and any problems found. With `--digests`, also compares the replicas'
/// content hashes, and fails if they differ.
pub(crate) async fn run(target: &ClusterLocation, args: StatusArgs, output: &Output) -> Result<(), CliError> {
    let views = fetch_member_views(target, REQUEST_TIMEOUT, args.digests).await?;
    output.print_table(&status_table(&views));
    let findings = diagnose_cluster(&views, host::now_unix_ms());
    output.print_line(describe_raft_leader(&views, &findings));
    output.print_line(describe_builds(&views));
    describe_in_sync_sets(&views).into_iter().for_each(|line| output.print_line(line));
    describe_rebalancing(&views).into_iter().for_each(|line| output.print_line(line));
    for finding in &findings {
        output.print_line(format!("✗ {}", finding.summary_line()));
    }
    let notices = find_notices(&views);
    for notice in &notices {
        output.print_line(format!("! {}", notice.summary_line()));
    }
    if !findings.is_empty() || !notices.is_empty() {
        output.print_line("Run `sojourn doctor` for effects and remedies.");
    }
    let comparison = args.digests.then(|| compare_digests(&views));
    output.print_json(&json!({
        "nodes": views.iter().map(node_status_to_json).collect::<Vec<_>>(),
        "findings": findings,
        "notices": notices,
        "digests": comparison.as_ref().map(digest_comparison_to_json),
    }));
    comparison.map_or(Ok(()), |comparison| report_digest_comparison(&comparison, output))
}

/// Returns the output line that names the Raft leader. If the Raft majority is lost, the line says "none":
/// nodes still report their last leader, but it cannot commit anything.
fn describe_raft_leader(views: &[NodeStatusView], findings: &[Finding]) -> String {
    let statuses = || views.iter().filter_map(|view| view.status.as_ref().ok());
    let name = |id: u32| {
        let mut nodes = statuses().filter_map(|status| status.node.as_ref());
        let named = nodes.find(|node| node.replica_id == id).map(|node| node.name.clone());
        named.unwrap_or_else(|| format!("replica {id}"))
    };
    // A node behind a network partition may still name the leader of an earlier term.
    let with_leader = || statuses().filter(|status| status.raft_leader > 0);
    let term = with_leader().map(|status| status.raft_term).max();
    let current = with_leader().filter(|status| Some(status.raft_term) == term);
    let leaders: BTreeSet<u32> = current.map(|status| status.raft_leader).collect();
    let leaders: Vec<String> = leaders.into_iter().map(name).collect();
    if leaders.is_empty() || findings.iter().any(|finding| finding.cause == ProblemKind::NoRaftMajority) {
        return "Raft leader: none".to_owned();
    }
    format!("Raft leader: {}", leaders.join(" or "))
}

fn describe_builds(views: &[NodeStatusView]) -> String {
    let statuses = views.iter().flat_map(|view| &view.status);
    let builds: BTreeSet<String> = statuses.map(|it| describe_build(&it.version, &it.commit)).collect();
    format!("Version: {}", Vec::from_iter(builds).join(", "))
}

/// Returns the output line that counts the in-sync nodes of each region that is serving.
fn describe_in_sync_sets(views: &[NodeStatusView]) -> Option<String> {
    let describe = |(region, set): (&str, &InSyncStatus)| {
        let members = set.member_replica_ids.len();
        format!("{region} {members}/{}", members + set.excluded.len())
    };
    let regions: Vec<String> = in_sync_sets(views).into_iter().map(describe).collect();
    (!regions.is_empty()).then(|| format!("In sync: {}", regions.join(", ")))
}

/// Returns a line that describes the rebalancing in progress and the replicas that it is waiting for. Returns
/// several lines if the nodes disagree, and none if no node is rebalancing.
fn describe_rebalancing(views: &[NodeStatusView]) -> BTreeSet<String> {
    let statuses = views.iter().filter_map(|view| view.status.as_ref().ok());
    let changing = statuses.filter(|status| status.next_layout_version > 0);
    let line = |status: &GetStatusResponse| {
        let waiting: Vec<String> = status.unsynced_replica_ids.iter().map(u32::to_string).collect();
        let now = status.layout_version;
        let next = status.next_layout_version;
        format!("Rebalancing from layout {now} to {next}; waiting for replica IDs {}", waiting.join(" "))
    };
    changing.map(line).collect()
}

/// Prints the result of comparing the replicas' digests (content hashes). Fails if replicas differ or a node
/// returned no digests.
fn report_digest_comparison(comparison: &DigestComparison, output: &Output) -> Result<(), CliError> {
    if comparison.is_converged() {
        let DigestComparison { compared_partition_count, single_replica_partition_count, .. } = comparison;
        output.print_line(match (compared_partition_count, single_replica_partition_count) {
            (0, single_replica_partition_count) => {
                format!("✓ {single_replica_partition_count} partitions have one replica each, so there is nothing to compare")
            }
            (compared_partition_count, _) => format!("✓ all replicas of {compared_partition_count} partitions have equal digests"),
        });
        return Ok(());
    }
    for (partition, groups) in &comparison.divergent_partitions {
        let groups: Vec<String> = groups.iter().map(|names| names.join(" ")).collect();
        output.print_line(format!("✗ partition {partition}: {}", groups.join(" ≠ ")));
    }
    if !comparison.nodes_without_digests.is_empty() {
        output.print_line(format!("✗ no digests from {}", comparison.nodes_without_digests.join(", ")));
    }
    Err(CliError::ChecksFailed(format!(
        "{} partitions differ and {} nodes returned no digests; replicas differ briefly under load and while they \
         catch up, so try again",
        comparison.divergent_partitions.len(),
        comparison.nodes_without_digests.len()
    )))
}

/// Formats a node's live sessions, with a `~` before an estimate.
pub(crate) fn format_session_count(view: &NodeStatusView) -> String {
    let is_estimate = view.status.as_ref().is_ok_and(GetStatusResponse::is_session_count_estimated);
    let prefix = if is_estimate { "~" } else { "" };
    view.live_session_count().map(|count| format!("{prefix}{count}")).unwrap_or_default()
}

fn status_table(views: &[NodeStatusView]) -> Table {
    let mut table =
        Table::new(["NODE", "REGION", "STATE", "SESSIONS", "LAG", "MEMORY", "LOG", "DISK", "UPTIME"]);
    for view in views {
        let status = view.status.as_ref().ok();
        let cell =
            |format_cell: &dyn Fn(&GetStatusResponse) -> String| status.map(format_cell).unwrap_or_default();
        table.add_row([
            view.node.name.clone(),
            view.node.region.clone(),
            view.readiness_label().to_owned(),
            format_session_count(view),
            cell(&|_| format_duration_ms(view.highest_replication_lag_ms())),
            cell(&|status| format_byte_size(status.resident_bytes)),
            cell(&|status| format_byte_size(status.log_bytes)),
            cell(&|status| format_byte_size(status.disk_bytes)),
            cell(&|status| status.uptime_ms.map(format_duration_ms).unwrap_or_default()),
        ]);
    }
    table
}

fn node_status_to_json(view: &NodeStatusView) -> serde_json::Value {
    let node = &view.node;
    let status = match &view.status {
        Ok(status) => status,
        Err(error) => {
            return json!({ "name": node.name, "region": node.region, "address": node.address, "error": error });
        }
    };
    let peers: Vec<_> = status
        .peers
        .iter()
        .map(|peer| {
            json!({
                "name": peer.name, "region": peer.region, "connected": peer.connected,
                "lag_entries": peer.lag_entries, "lag_ms": peer.lag_ms,
                "buffered_bytes": peer.buffered_bytes, "round_trip_us": peer.round_trip_us,
            })
        })
        .collect();
    json!({
        "name": node.name, "region": node.region, "address": node.address, "ready": status.ready,
        "not_ready_reasons": status.not_ready_reasons, "warnings": status.warnings,
        "key_fingerprint": status.key_fingerprint, "incarnation": status.incarnation,
        "raft_leader": status.raft_leader, "raft_term": status.raft_term,
        "layout_version": status.layout_version, "next_layout_version": status.next_layout_version,
        "unsynced_replica_ids": status.unsynced_replica_ids, "sessions": status.sessions,
        "live_sessions": status.live_sessions, "uptime_ms": status.uptime_ms,
        "live_sessions_estimated": status.is_session_count_estimated(),
        "resident_bytes": status.resident_bytes, "held_bytes": status.held_bytes, "log_bytes": status.log_bytes,
        "disk_bytes": status.disk_bytes, "reads_total": status.reads_total,
        "writes_total": status.writes_total, "replays_total": status.replays_total,
        "cpu_us_total": status.cpu_us_total,
        "wan_sent_bytes_total": status.wan_sent_bytes_total, "version": status.version,
        "commit": status.commit, "minority": status.minority,
        "clock_offset_ms": status.clock_offset_ms, "peers": peers,
        "in_sync": status.in_sync.as_ref().map(in_sync_to_json),
        "audit_log_failing_since_ms": status.audit_log_failure.as_ref().map(|failure| failure.since_ms),
    })
}

pub(super) fn in_sync_to_json(set: &InSyncStatus) -> serde_json::Value {
    let to_json =
        |node: &ExcludedNode| json!({ "replica_id": node.replica_id, "fault": fault_label(node.fault()) });
    json!({
        "number": set.number,
        "state": set.state().as_str_name().trim_start_matches("IN_SYNC_STATE_").to_ascii_lowercase(),
        "member_replica_ids": set.member_replica_ids,
        "excluded": set.excluded.iter().map(to_json).collect::<Vec<_>>(),
        "evictions_total": set.evictions_total,
    })
}

fn digest_comparison_to_json(comparison: &DigestComparison) -> serde_json::Value {
    json!({
        "agree": comparison.is_converged(), "partitions_compared": comparison.compared_partition_count,
        "differing": comparison.divergent_partitions, "without_digests": comparison.nodes_without_digests,
    })
}
