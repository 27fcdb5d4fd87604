//! The metrics of security settings that differ between nodes, and of failed reloads.

use sojourn_membership::Membership;

use super::page::MetricsPage;
use super::{Metrics, labeled_samples};
use crate::settings::deviating_nodes;

impl Metrics {
    pub(super) fn add_settings_metrics(&self, page: &mut MetricsPage, membership: &Membership) {
        let settings = &self.handler.settings;
        let differences = settings.differences(membership, self.handler.coordinator.router.local_replica());
        let deviations = differences.iter().flat_map(|difference| {
            deviating_nodes(difference)
                .map(|node| (vec![("setting", difference.setting.clone()), ("peer", node.clone())], 1.0))
        });
        page.add_labeled_gauge(
            "sojourn_setting_differs",
            "1 for each node, including this one, that lacks the most common value of a security setting",
            deviations.collect(),
        );
        page.add_labeled_gauge(
            "sojourn_reload_failed",
            "1 for each changed file that this node cannot reload",
            labeled_samples(
                "setting",
                settings.reload_failures().into_iter().map(|failure| (failure.setting, 1)),
            ),
        );
    }
}
