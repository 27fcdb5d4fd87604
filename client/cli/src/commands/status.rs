//! The `sojourn status` command, which summarizes the health of all nodes.

use serde_json::json;
use sojourn_client::cluster_types::GetStatusResponse;
use sojourn_toolkit::cluster::{Comparison, NodeView, Place, compare_digests, views_of};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::output::{Output, Table, human_bytes};
use std::collections::BTreeSet;

use super::members::TIMEOUT;
use crate::args::StatusArgs;
use crate::doctor::{Cause, Finding, examine};
use crate::times::duration;

/// Prints the status of every node and any problems found. With `--digests`, also fails if replicas differ.
pub(crate) async fn run(place: &Place, args: StatusArgs, output: &Output) -> Result<(), CliError> {
    let views = views_of(place, TIMEOUT, args.digests).await?;
    output.table(&table(&views));
    let findings = examine(&views, host::unix_ms());
    output.line(leader(&views, &findings));
    changes(&views).into_iter().for_each(|line| output.line(line));
    for finding in &findings {
        output.line(format!("✗ {}", finding.headline()));
    }
    if !findings.is_empty() {
        output.line("Run `sojourn doctor` for effects and remedies.");
    }
    let comparison = args.digests.then(|| compare_digests(&views));
    output.json(&json!({
        "nodes": views.iter().map(view_json).collect::<Vec<_>>(),
        "findings": findings,
        "digests": comparison.as_ref().map(comparison_json),
    }));
    comparison.map_or(Ok(()), |comparison| judge(&comparison, output))
}

/// Returns the output line that names the Raft leader. Without a majority it says "none", because the leader
/// that nodes still report cannot commit anything.
fn leader(views: &[NodeView], findings: &[Finding]) -> String {
    let statuses = || views.iter().filter_map(|view| view.status.as_ref().ok());
    let name = |id: u32| {
        let mut nodes = statuses().filter_map(|status| status.node.as_ref());
        let named = nodes.find(|node| node.replica_id == id).map(|node| node.name.clone());
        named.unwrap_or_else(|| format!("replica {id}"))
    };
    // A node behind a network partition may still name the leader of an earlier term.
    let led = || statuses().filter(|status| status.raft_leader > 0);
    let term = led().map(|status| status.raft_term).max();
    let current = led().filter(|status| Some(status.raft_term) == term);
    let leaders: BTreeSet<u32> = current.map(|status| status.raft_leader).collect();
    let leaders: Vec<String> = leaders.into_iter().map(name).collect();
    if leaders.is_empty() || findings.iter().any(|finding| finding.cause == Cause::NoRaftMajority) {
        return "Raft leader: none".to_owned();
    }
    format!("Raft leader: {}", leaders.join(" or "))
}

/// Returns a line for each distinct rebalancing state that the nodes report.
fn changes(views: &[NodeView]) -> BTreeSet<String> {
    let statuses = views.iter().filter_map(|view| view.status.as_ref().ok());
    let changing = statuses.filter(|status| status.next_layout_version > 0);
    let line = |status: &GetStatusResponse| {
        let waiting: Vec<String> = status.unsynced_replica_ids.iter().map(u32::to_string).collect();
        let (now, next) = (status.layout_version, status.next_layout_version);
        format!("Rebalancing from layout {now} to {next}; waiting for replica IDs {}", waiting.join(" "))
    };
    changing.map(line).collect()
}

/// Prints the result of the digest comparison. Fails if replicas differ or a node returned no digests.
fn judge(comparison: &Comparison, output: &Output) -> Result<(), CliError> {
    if comparison.agrees() {
        let Comparison { compared, alone, .. } = comparison;
        output.line(match (compared, alone) {
            (0, alone) => {
                format!("✓ {alone} partitions have one replica each, so there is nothing to compare")
            }
            (compared, _) => format!("✓ all replicas of {compared} partitions have equal digests"),
        });
        return Ok(());
    }
    for (partition, groups) in &comparison.differing {
        let groups: Vec<String> = groups.iter().map(|names| names.join(" ")).collect();
        output.line(format!("✗ partition {partition}: {}", groups.join(" ≠ ")));
    }
    if !comparison.silent.is_empty() {
        output.line(format!("✗ no digests from {}", comparison.silent.join(", ")));
    }
    Err(CliError::ChecksFailed(format!(
        "{} partitions differ and {} nodes returned no digests; replicas differ briefly under load and while they \
         catch up, so try again",
        comparison.differing.len(),
        comparison.silent.len()
    )))
}

fn table(views: &[NodeView]) -> Table {
    let mut table =
        Table::new(["NODE", "REGION", "STATE", "SESSIONS", "LAG", "MEMORY", "LOG", "DISK", "UPTIME"]);
    for view in views {
        let status = view.status.as_ref().ok();
        let told = |tell: &dyn Fn(&GetStatusResponse) -> String| status.map(tell).unwrap_or_default();
        table.row([
            view.node.name.clone(),
            view.node.region.clone(),
            view.state().to_owned(),
            view.live_sessions().map(|count| count.to_string()).unwrap_or_default(),
            told(&|_| duration(view.lag_ms())),
            told(&|status| human_bytes(status.resident_bytes)),
            told(&|status| human_bytes(status.log_bytes)),
            told(&|status| human_bytes(status.disk_bytes)),
            told(&|status| status.uptime_ms.map(duration).unwrap_or_default()),
        ]);
    }
    table
}

fn view_json(view: &NodeView) -> serde_json::Value {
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
        "resident_bytes": status.resident_bytes, "held_bytes": status.held_bytes, "log_bytes": status.log_bytes,
        "disk_bytes": status.disk_bytes, "reads_total": status.reads_total,
        "writes_total": status.writes_total, "replays_total": status.replays_total,
        "cpu_us_total": status.cpu_us_total,
        "wan_sent_bytes_total": status.wan_sent_bytes_total, "version": status.version,
        "clock_offset_ms": status.clock_offset_ms, "peers": peers,
    })
}

fn comparison_json(comparison: &Comparison) -> serde_json::Value {
    json!({
        "agree": comparison.agrees(), "partitions_compared": comparison.compared,
        "differing": comparison.differing, "without_digests": comparison.silent,
    })
}
