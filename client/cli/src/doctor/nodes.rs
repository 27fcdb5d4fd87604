//! Detects problems from what each node reports about itself. Nodes with the same problem are reported
//! together. This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;

use sojourn_client::cluster_types::GetStatusResponse;
use sojourn_toolkit::cluster::NodeStatusView;
use sojourn_toolkit::output::format_byte_size;

use super::finding::{Finding, ProblemKind, format_truncated_list};
use crate::time_format::format_duration_ms;

/// The offset from its peers' clocks, in milliseconds, above which a node's clock is reported as a problem.
/// It is well below the offset at which a node stops serving.
const CLOCK_OFFSET_WARNING_THRESHOLD_MS: u64 = 100;

/// The free disk space, in bytes, below which a node is reported as low on space. The replication log and the
/// database can grow by about this much before any space is reclaimed.
const DISK_FREE_BYTES_MIN: u64 = 1 << 30;

/// The replication lag to a connected peer, in milliseconds, above which a node is reported as lagging.
const REPLICATION_LAG_WARNING_THRESHOLD_MS: u64 = 5_000;

/// Text that identifies the warnings which other checks report in more detail.
const WARNINGS_WITH_OWN_FINDING: [&str; 3] =
    ["certificate expires", "certificate has expired", "the audit log cannot be written"];

pub(super) fn find_node_problems(views: &[NodeStatusView]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (reason, nodes) in group_nodes_by_status_message(views, |status| status.not_ready_reasons.clone()) {
        findings.push(
            Finding::new(ProblemKind::NotReady, format_truncated_list(nodes), format!("not ready: {reason}"))
                .with_user_impact("Clients use the other nodes of the region, if there are any.")
                .with_remedy("If this persists, check the node's log."),
        );
    }
    findings.extend(
        build_finding_for_affected_nodes(
            views,
            ProblemKind::ReplicationLag,
            "replication is lagging",
            describe_excessive_lag,
        )
        .map(|finding| {
            finding
                .with_user_impact("Writes and logouts reach other replicas late.")
                .with_remedy("Check the load with `sojourn top`, and the bandwidth between regions.")
        }),
    );
    findings.extend(
        build_finding_for_affected_nodes(
            views,
            ProblemKind::ClockSkew,
            "the clock is off",
            describe_excessive_clock_offset,
        )
        .map(|finding| {
            finding
                .with_user_impact("None yet. By default, a node stops serving at an offset of 500 ms.")
                .with_remedy("Check time synchronization, for example with `chronyc tracking`.")
        }),
    );
    findings.extend(
        build_finding_for_affected_nodes(
            views,
            ProblemKind::DiskSpace,
            "disk space is low",
            describe_low_disk_space,
        )
        .map(|finding| {
            finding
                .with_user_impact(
                    "A corrupt database could not be repaired, and a node with a full disk rejects writes.",
                )
                .with_remedy("Free space or enlarge the disk.")
        }),
    );
    let corruption = |status: &GetStatusResponse| {
        (status.corrupt_databases > 0).then(|| format!("{} set aside", status.corrupt_databases))
    };
    findings.extend(
        build_finding_for_affected_nodes(
            views,
            ProblemKind::CorruptDatabase,
            "the database was corrupt",
            corruption,
        )
        .map(|finding| {
            finding.with_user_impact("None, if another replica had the lost records.").with_remedy(
                "Check the disk. Once the replicas agree, delete `corrupt-*` in the data directory.",
            )
        }),
    );
    for (warning, nodes) in group_nodes_by_status_message(views, |status| status.warnings.clone()) {
        if !WARNINGS_WITH_OWN_FINDING.iter().any(|text| warning.contains(text)) {
            findings.push(Finding::new(ProblemKind::NodeWarning, format_truncated_list(nodes), warning));
        }
    }
    findings.extend(find_mixed_versions(views));
    findings.extend(find_rejected_releases(views));
    findings
}

/// Groups the node names by the text that each node reports, such as a warning. `extract_texts` selects those
/// texts from a node's status.
fn group_nodes_by_status_message(
    views: &[NodeStatusView],
    extract_texts: impl Fn(&GetStatusResponse) -> Vec<String>,
) -> BTreeMap<String, Vec<&str>> {
    let mut groups: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for view in views {
        for text in view.status.iter().flat_map(&extract_texts) {
            groups.entry(text).or_default().push(&view.node.name);
        }
    }
    groups
}

/// Builds one finding that lists all nodes with the given `problem`, or returns `None` if no node has it.
/// `describe_value` returns `None` for a healthy node, and otherwise the measured value as text, such as the
/// clock offset.
pub(super) fn build_finding_for_affected_nodes(
    views: &[NodeStatusView],
    cause: ProblemKind,
    problem: &str,
    describe_value: impl Fn(&GetStatusResponse) -> Option<String>,
) -> Option<Finding> {
    let measure_node =
        |view: &NodeStatusView| Some((view.node.name.clone(), describe_value(view.status.as_ref().ok()?)?));
    let (nodes, values): (Vec<String>, Vec<String>) = views.iter().filter_map(measure_node).unzip();
    (!nodes.is_empty()).then(|| {
        Finding::new(
            cause,
            format_truncated_list(&nodes),
            format!("{problem} ({})", format_truncated_list(values)),
        )
    })
}

/// Returns a node's highest replication lag as text, if it exceeds `REPLICATION_LAG_WARNING_THRESHOLD_MS`.
/// Ignores disconnected peers, because an outage or network partition is reported separately.
fn describe_excessive_lag(status: &GetStatusResponse) -> Option<String> {
    let lag_ms = status.peers.iter().filter(|peer| peer.connected).map(|peer| peer.lag_ms).max()?;
    (lag_ms > REPLICATION_LAG_WARNING_THRESHOLD_MS).then(|| format_duration_ms(lag_ms))
}

fn describe_excessive_clock_offset(status: &GetStatusResponse) -> Option<String> {
    let offset_ms = status.clock_offset_ms.unsigned_abs();
    (offset_ms > CLOCK_OFFSET_WARNING_THRESHOLD_MS).then(|| format_duration_ms(offset_ms))
}

/// Returns a node's free disk space as text, if it is too low. The free space must at least equal the data
/// size, because a repair or a migration copies the data before it frees the old copy.
fn describe_low_disk_space(status: &GetStatusResponse) -> Option<String> {
    let free_bytes = status.disk_free_bytes?;
    (free_bytes < status.disk_bytes.max(DISK_FREE_BYTES_MIN))
        .then(|| format!("{} free", format_byte_size(free_bytes)))
}

/// Finds the nodes whose links the upgraded nodes reject. To all other checks, this looks like a network fault.
pub(crate) fn find_rejected_releases(views: &[NodeStatusView]) -> Option<Finding> {
    let required = views.iter().flat_map(|view| &view.status).map(|it| it.cluster_data_format).max()?;
    let rejected = views.iter().filter(|view| view.status.as_ref().is_ok_and(|it| it.data_format < required));
    let names = format_truncated_list(rejected.map(|view| &view.node.name));
    (!names.is_empty()).then(|| {
        Finding::new(
            ProblemKind::ReleaseTooOld,
            names,
            format!("the release cannot read data format {required}"),
        )
        .with_user_impact("Upgraded nodes reject its links, and cannot roll back to it.")
        .with_remedy("Upgrade these nodes now.")
    })
}

fn find_mixed_versions(views: &[NodeStatusView]) -> Option<Finding> {
    // Builds without a numbered release have the same version, but differ in their commit or data format.
    let by_version = group_nodes_by_status_message(views, |status| match status.data_format {
        0 => vec![status.version.clone()],
        format => vec![format!(
            "{} with data format {format}",
            sojourn_node::internal::describe_build(&status.version, &status.commit)
        )],
    });
    let versions: Vec<String> = by_version
        .iter()
        .map(|(version, nodes)| format!("{version} ({})", format_truncated_list(nodes)))
        .collect();
    (versions.len() > 1).then(|| {
        Finding::new(
            ProblemKind::MixedVersions,
            "the cluster",
            format!("mixed versions: {}", versions.join("; ")),
        )
        .with_user_impact("New features may not work until all nodes are upgraded.")
        .with_remedy("Finish the rolling upgrade.")
    })
}
