//! The metrics of OIDC back-channel logout.

use super::page::MetricsPage;
use super::{Metrics, count_to_f64, labeled_samples};

impl Metrics {
    pub(super) fn add_oidc_metrics(&self, page: &mut MetricsPage) {
        let providers = self.handler.request_service.oidc_providers().snapshot();
        let health = providers.iter().map(|(name, status)| (name, u64::from(status.problems.is_empty())));
        page.add_labeled_gauge(
            "sojourn_oidc_provider_healthy",
            "0 if the OIDC provider's keys cannot be fetched or its settings are wrong, otherwise 1",
            labeled_samples("provider", health),
        );
        page.add_labeled_gauge(
            "sojourn_oidc_pending_logouts",
            "Logout tokens that are waiting for the provider's keys",
            labeled_samples("provider", providers.iter().map(|(name, status)| (name, status.pending))),
        );
        let outcomes = providers.iter().flat_map(|(name, status)| {
            let counts =
                [("applied", status.applied), ("failed", status.failed), ("rejected", status.rejected)];
            counts.map(|(outcome, count)| {
                (vec![("provider", name.clone()), ("outcome", outcome.to_owned())], count_to_f64(count))
            })
        });
        page.add_labeled_counter(
            "sojourn_oidc_logouts",
            "Back-channel logout requests, by provider and outcome",
            outcomes.collect(),
        );
    }
}
