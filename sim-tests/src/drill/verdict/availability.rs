//! Counts the results of requests by region, separately for periods with and without a fault.

use std::collections::BTreeMap;

use super::requests::CompletedRequest;
use crate::internal::drill::is_logout_probe_client;
use crate::internal::plan::Plan;
use crate::internal::prose::{ClusterNames, format_count as counted};
use crate::internal::record::{RequestRejectionReason, RequestResult};

/// The number of requests with each kind of result, and the highest latency of a served request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestStats {
    /// The number of requests that got a definitive response: a success, or a rejection because of the
    /// session's state, such as not found, revoked or rotated.
    pub served_count: u64,
    /// The number of requests that the cluster could not serve, and that are known to have changed nothing.
    pub rejected_count: u64,
    /// The number of requests whose result is unknown to the client, or that were applied but not confirmed
    /// by enough replicas.
    pub unknown_or_partial_result_count: u64,
    /// The highest latency of a served request, in milliseconds.
    pub highest_latency_ms: u64,
}

impl RequestStats {
    fn record_result(&mut self, result: &RequestResult, latency_ms: u64) {
        match result {
            RequestResult::Acknowledged { .. }
            | RequestResult::Succeeded
            | RequestResult::Read { .. }
            | RequestResult::Rejected(
                RequestRejectionReason::NotFound
                | RequestRejectionReason::Revoked
                | RequestRejectionReason::IdRotated
                | RequestRejectionReason::SessionIdAlreadyRotatedOnce
                | RequestRejectionReason::AlreadyExists,
            ) => {
                self.served_count += 1;
                self.highest_latency_ms = self.highest_latency_ms.max(latency_ms);
            }
            RequestResult::Rejected(_) => self.rejected_count += 1,
            RequestResult::AppliedButUnconfirmed { .. } | RequestResult::OutcomeUnknown => {
                self.unknown_or_partial_result_count += 1
            }
        }
    }

    fn total_count(&self) -> u64 {
        self.served_count + self.rejected_count + self.unknown_or_partial_result_count
    }
}

/// Adds a run's user requests to the statistics of their regions. Excludes the extra requests that test
/// whether logged-out sessions are still accepted.
pub(super) fn count_requests_by_region(
    plan: &Plan,
    requests: &[CompletedRequest<'_>],
    stats_by_region: &mut BTreeMap<usize, (RequestStats, RequestStats)>,
) {
    for request in requests
        .iter()
        .filter(|request| !is_logout_probe_client(&plan.shape, request.planned_operation.client_index))
    {
        let (healthy, faulty) = stats_by_region
            .entry(plan.shape.region_of_client(request.planned_operation.client_index))
            .or_default();
        let stats = if request.was_sent_during_fault { faulty } else { healthy };
        stats.record_result(
            request.result,
            request.completed_at_us.saturating_sub(request.sent_at_us) / 1_000,
        );
    }
}

/// Formats the statistics as two lines per region: one for requests during a fault, and one for the rest.
pub(super) fn format_availability_table(
    stats_by_region: &BTreeMap<usize, (RequestStats, RequestStats)>,
    names: &ClusterNames,
) -> Vec<String> {
    if stats_by_region.is_empty() {
        return vec!["No request was sent.".to_owned()];
    }
    let mut lines = vec!["Users' requests by region:".to_owned()];
    for (region, (healthy, faulty)) in stats_by_region {
        let region = names.region_name(*region);
        lines.push(format!("  {region:<8} during a fault: {}", format_stats(faulty)));
        lines.push(format!("  {:<8} with no fault:  {}", "", format_stats(healthy)));
    }
    lines
}

fn format_stats(stats: &RequestStats) -> String {
    if stats.total_count() == 0 {
        return "no requests".to_owned();
    }
    let served_percent = stats.served_count as f64 * 100.0 / stats.total_count() as f64;
    format!(
        "{}: {} served ({served_percent:.1}%, slowest {} ms), {} rejected, {} with an unknown or partial result",
        counted(stats.total_count(), "request"),
        stats.served_count,
        stats.highest_latency_ms,
        stats.rejected_count,
        stats.unknown_or_partial_result_count
    )
}
