//! Records the metrics of session requests: counts and latency by method, and errors by reason.

use std::time::Duration;

use sojourn_base::status::Failure;
use sojourn_base::telemetry::{Method, traces};

use super::Service;

impl Service {
    /// Records the latency and any error of a finished request. `started_at` is on the monotonic clock.
    pub(super) fn observe(&self, method: Method, failure: Option<&Failure>, began: Duration) {
        let counters = &self.coordinator.counters;
        let duration = self.coordinator.env.clock.monotonic().saturating_sub(began);
        counters.durations().add(method, failure.is_none(), duration);
        if let Some(failure) = failure {
            counters.add_error(failure.reason().as_str());
            traces::failed(failure.reason().as_str());
        }
    }

    /// Records a request that was rejected before it started, and returns `failure` unchanged.
    pub(super) fn rejected(&self, method: Method, failure: Failure) -> Failure {
        self.observe(method, Some(&failure), self.coordinator.env.clock.monotonic());
        failure
    }
}
