//! Finishes requests: records their latency, their error reason and the status of their span. Every path calls
//! this when the response may be sent, so the latency includes the wait for replicas and disks.

use std::time::Duration;

use sojourn_base::status::Failure;
use sojourn_base::telemetry::{RequestMethod, traces};

use super::SessionRequestService;
use crate::coordinator::RequestCoordinator;

impl RequestCoordinator {
    /// Finishes `count` requests with the same outcome, in the current span.
    pub(super) fn finish_requests(
        &self,
        method: RequestMethod,
        count: u32,
        failure: Option<&Failure>,
        latency: Duration,
    ) {
        self.counters.latencies().add_many(method, failure.is_none(), latency, count);
        if let Some(failure) = failure {
            (0..count).for_each(|_| self.counters.add_error(failure.reason().as_str()));
            traces::mark_current_span_failed(failure.reason().as_str());
        }
    }
}

impl SessionRequestService {
    /// Finishes a session request. `started_at` is on the monotonic clock.
    pub(super) fn record_request_metrics(
        &self,
        method: RequestMethod,
        failure: Option<&Failure>,
        started_at: Duration,
    ) {
        let latency = self.coordinator.env.clock.monotonic().saturating_sub(started_at);
        self.coordinator.finish_requests(method, 1, failure, latency);
    }

    /// Unstable. Counts a request that was denied a permit, and whose method has no latency histogram.
    #[doc(hidden)]
    pub fn count_rejection(&self, failure: &Failure) {
        self.coordinator.counters.add_error(failure.reason().as_str());
    }

    /// Records a request that was rejected before it started, and returns `failure` unchanged.
    pub fn record_rejection(&self, method: RequestMethod, failure: Failure) -> Failure {
        self.coordinator.finish_requests(method, 1, Some(&failure), Duration::ZERO);
        failure
    }
}
