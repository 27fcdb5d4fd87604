//! Reports security settings that differ between nodes, and files that failed to reload. This module is pure: it
//! uses no clock, randomness or I/O.

use std::collections::BTreeMap;

use sojourn_client::cluster_types::SettingDifference;
use sojourn_node::api::internal::deviating_nodes;
use sojourn_toolkit::cluster::NodeStatusView;

use super::finding::{Finding, ProblemKind, format_truncated_list};

pub(super) fn find_failed_reloads(views: &[NodeStatusView]) -> Vec<Finding> {
    let mut nodes_by_problem: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for view in views {
        for failure in view.status.iter().flat_map(|status| &status.reload_failures) {
            let problem = format!("cannot reload {}: {}", failure.setting, failure.error);
            nodes_by_problem.entry(problem).or_default().push(&view.node.name);
        }
    }
    let findings = nodes_by_problem.into_iter().map(|(problem, nodes)| {
        Finding::new(ProblemKind::ReloadFailed, format_truncated_list(nodes), problem)
            .with_user_impact(
                "The previous content remains in effect, including any access that the change revokes. A restart \
                 may fail.",
            )
            .with_remedy("Correct the file, and validate it with `sojournd --check`.")
    });
    findings.collect()
}

pub(super) fn find_differing_settings(views: &[NodeStatusView]) -> Vec<Finding> {
    let statuses = views.iter().flat_map(|view| &view.status);
    let mut reports: Vec<&SettingDifference> =
        statuses.flat_map(|status| &status.setting_differences).collect();
    // Several nodes report each difference. The report that covers the most nodes replaces the others.
    reports.sort_by_key(|report| report.groups.iter().map(|group| group.nodes.len()).sum::<usize>());
    let distinct: BTreeMap<_, _> =
        reports.into_iter().map(|report| ((&report.setting, &report.region), report)).collect();
    distinct.into_values().map(describe_difference).collect()
}

fn describe_difference(difference: &SettingDifference) -> Finding {
    let groups: Vec<String> =
        difference.groups.iter().map(|group| format_truncated_list(&group.nodes)).collect();
    let problem = format!("{} differs between nodes ({})", difference.setting, groups.join(" ≠ "));
    Finding::new(ProblemKind::SettingsDiffer, format_truncated_list(deviating_nodes(difference)), problem)
        .with_user_impact("Whether a credential, revocation or logout applies can depend on the node.")
        .with_remedy(
            "Give the nodes the same value; the most common one may be the outdated one. If the difference is \
             intended, list the setting in access.settings_allowed_to_differ.",
        )
}
