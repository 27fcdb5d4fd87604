//! The `sojourn doctor` command, which diagnoses problems in a cluster. `status` and `top` show the same
//! findings.

mod audit_log;
mod certificates;
mod connectivity;
mod finding;
mod in_sync;
mod network;
mod nodes;
mod notices;
mod settings;

use std::time::Duration;

use sojourn_toolkit::cluster::{ClusterLocation, NodeStatusView, compare_digests, fetch_member_views};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::output::Output;

use self::connectivity::ClusterConnectivity;
pub(crate) use self::finding::{Finding, ProblemKind};
pub(crate) use self::in_sync::in_sync_sets;
pub(crate) use self::nodes::find_rejected_releases;
pub(crate) use self::notices::{find_notices, upgrade_state};

/// How long a node may take to respond to a status request.
const NODE_STATUS_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// How long to wait before comparing replicas again after their content hashes differed. The delay lets
/// in-flight writes arrive.
const DIGEST_RECHECK_DELAY: Duration = Duration::from_secs(2);

/// Checks the health of every node, and prints each problem with its effect and remedy. Fails if there is any
/// problem.
pub(crate) async fn run(target: &ClusterLocation, output: &Output) -> Result<(), CliError> {
    let views = fetch_member_views(target, NODE_STATUS_REQUEST_TIMEOUT, true).await?;
    let mut findings = diagnose_cluster(&views, host::now_unix_ms());
    // Replicas are expected to differ during a network partition or catch-up, so do not report that as a
    // separate problem.
    let explains_divergence = |finding: &Finding| {
        matches!(
            finding.cause,
            ProblemKind::NetworkPartition
                | ProblemKind::LinksDown
                | ProblemKind::NodeExcluded
                | ProblemKind::NotReady
                | ProblemKind::ReplicationLag
        )
    };
    if !findings.iter().any(explains_divergence) && !compare_digests(&views).divergent_partitions.is_empty() {
        tokio::time::sleep(DIGEST_RECHECK_DELAY).await;
        findings.extend(find_lasting_divergence(
            &views,
            &fetch_member_views(target, NODE_STATUS_REQUEST_TIMEOUT, true).await?,
        ));
    }
    output.print_json(&findings);
    for finding in &findings {
        finding.print('✗', output);
    }
    for notice in find_notices(&views) {
        notice.print('!', output);
    }
    match findings.len() {
        0 => {
            output.print_line(format!("✓ no problems found; nodes checked: {}", views.len()));
            Ok(())
        }
        1 => Err(CliError::ChecksFailed("found 1 problem".to_owned())),
        count => Err(CliError::ChecksFailed(format!("found {count} problems"))),
    }
}

/// Returns the problems that the nodes' statuses reveal, most urgent first.
pub(crate) fn diagnose_cluster(views: &[NodeStatusView], now_ms: u64) -> Vec<Finding> {
    let connectivity = ClusterConnectivity::from_node_views(views);
    let mut findings = network::find_network_problems(&connectivity);
    findings.extend(in_sync::find_excluded_nodes(&connectivity));
    findings.extend(nodes::find_node_problems(views));
    findings.extend(audit_log::find_failed_audit_logs(views, now_ms));
    findings.extend(certificates::find_revoked_members(views));
    findings.extend(certificates::find_expiring_certificates(views, now_ms));
    findings.extend(settings::find_failed_reloads(views));
    findings.extend(settings::find_differing_settings(views));
    findings.sort_by_key(|finding| finding.cause);
    findings
}

/// Reports partitions whose replicas have different digests (content hashes) in both `before` and `after`.
/// Ignores a partition whose digests changed in between, because the replicas of a busy partition always
/// differ briefly.
fn find_lasting_divergence(before: &[NodeStatusView], after: &[NodeStatusView]) -> Option<Finding> {
    let digests = |views: &[NodeStatusView], partition: u32| -> Vec<_> {
        let all_digests = views.iter().flat_map(|view| view.status.iter().flat_map(|status| &status.digests));
        all_digests
            .filter(|digest| digest.partition == partition)
            .map(|digest| digest.digest.clone())
            .collect()
    };
    let mut differing = compare_digests(after).divergent_partitions;
    differing.retain(|partition, _| digests(before, *partition) == digests(after, *partition));
    let (partition, replica_groups) = differing.first_key_value()?;
    let replica_groups: Vec<String> = replica_groups.iter().map(finding::format_truncated_list).collect();
    let problem = format!(
        "the replicas of {} partitions differ (partition {partition}: {})",
        differing.len(),
        replica_groups.join(" ≠ ")
    );
    Some(
        Finding::new(ProblemKind::ReplicasDiffer, "the cluster", problem)
            .with_user_impact("Reads of these partitions may return different results at different nodes.")
            .with_remedy(
                "Anti-entropy should repair this. If it persists, list the partitions with `sojourn status --digests` \
                 and check those nodes' logs for disk errors.",
            ),
    )
}

#[cfg(test)]
mod tests;
