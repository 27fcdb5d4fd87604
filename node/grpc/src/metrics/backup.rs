//! The metric for the age of the last backup.

use super::page::MetricsPage;
use super::{Metrics, labeled_samples};

impl Metrics {
    pub(super) async fn add_backup_metrics(&self, page: &mut MetricsPage) {
        // An unreadable record gives no sample, because 0 means that there has been no backup.
        let read = self.handler.unless_disk_stalls(self.handler.coordinator.last_backup_times_ms()).await;
        let times_ms = read.and_then(Result::ok).into_iter().flatten();
        page.add_labeled_gauge(
            "sojourn_last_backup_timestamp_seconds",
            "When the cluster's last completed backup started, as a Unix timestamp, or 0 if there has been none",
            labeled_samples("scope", times_ms.map(|(scope, time_ms)| (scope, time_ms / 1_000))),
        );
    }
}
