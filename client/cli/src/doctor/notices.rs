//! What an operator should know about a healthy cluster. Notices do not change the exit code, so an upgrade does not
//! fail the scripts that run `doctor`. This module is pure: it uses no clock, randomness or I/O.

use sojourn_node::internal::UpgradeState;
use sojourn_toolkit::cluster::NodeStatusView;

use super::finding::{Finding, ProblemKind, format_truncated_list};

pub(crate) fn upgrade_state(views: &[NodeStatusView]) -> UpgradeState {
    UpgradeState::of(views.iter().map(|view| view.status.as_ref().ok()))
}

pub(crate) fn find_notices(views: &[NodeStatusView]) -> Vec<Finding> {
    let state = upgrade_state(views);
    let upgrade = (!matches!(state, UpgradeState::NotStarted | UpgradeState::Finalized)).then(|| {
        Finding::new(ProblemKind::UpgradeNotFinalized, "the cluster", "the upgrade is not finalized")
            .with_user_impact("Nodes write the data format of the previous release.")
            .with_remedy(state.description())
    });
    upgrade.into_iter().chain(find_inherited_minority(views)).collect()
}

fn find_inherited_minority(views: &[NodeStatusView]) -> Option<Finding> {
    // Smaller regions ignore the setting.
    let is_at_risk = |view: &&NodeStatusView| {
        view.status.as_ref().is_ok_and(|status| status.is_minority_inherited)
            && views.iter().filter(|other| other.node.region == view.node.region).count() >= 3
    };
    let names = format_truncated_list(views.iter().filter(is_at_risk).map(|view| &view.node.name));
    (!names.is_empty()).then(|| {
        Finding::new(ProblemKind::MinorityMayServe, names, "an isolated node keeps serving, because this cluster predates the default replication.minority = \"stop\"")
            .with_user_impact("During a network partition inside the region, it serves logged-out sessions, grants locks twice and can set counters back.")
            .with_remedy("Set replication.minority = \"stop\" on each node, and restart one at a time. To accept the risk instead, set it to \"serve\".")
    })
}
