//! Records the metrics of session requests: counts and latency by method, and errors by reason.

use std::time::Duration;

use sojourn_base::status::Failure;
use sojourn_base::telemetry::{RequestMethod, traces};

use super::SessionRequestService;

impl SessionRequestService {
    /// Records the latency and any error of a finished request. `started_at` is on the monotonic clock.
    pub(super) fn record_request_metrics(
        &self,
        method: RequestMethod,
        failure: Option<&Failure>,
        started_at: Duration,
    ) {
        let counters = &self.coordinator.counters;
        let duration = self.coordinator.env.clock.monotonic().saturating_sub(started_at);
        counters.latencies().add(method, failure.is_none(), duration);
        if let Some(failure) = failure {
            counters.add_error(failure.reason().as_str());
            traces::mark_current_span_failed(failure.reason().as_str());
        }
    }

    /// Records a request that was rejected before it started, and returns `failure` unchanged.
    pub fn record_rejection(&self, method: RequestMethod, failure: Failure) -> Failure {
        self.record_request_metrics(method, Some(&failure), self.coordinator.env.clock.monotonic());
        failure
    }
}
