//! The metrics and spans of Redis requests.

use std::time::Duration;

use sojourn_base::status::Failure;
use sojourn_base::telemetry::{RequestMethod, traces};
use sojourn_model::command::{RedisKeyAction, RedisKeyCreationCause, RedisKeyWrite};
use sojourn_model::internal::versions::NEVER_RULE_CODE;
use tracing::Span;

use super::RedisKeyService;

/// The methods under which Redis requests are counted.
const METHODS: [RequestMethod; 5] = [
    RequestMethod::Get,
    RequestMethod::Create,
    RequestMethod::Update,
    RequestMethod::Touch,
    RequestMethod::Revoke,
];

/// Requests that have run, and whose replies wait for one acknowledgment.
#[derive(Debug, Default)]
pub(super) struct UnfinishedRequests {
    counts: [u32; METHODS.len()],
    started_at: Option<Duration>,
    /// Keeps the spans of the traced requests open.
    spans: Vec<Span>,
}

impl UnfinishedRequests {
    pub(super) fn add(&mut self, method: RequestMethod, started_at: Duration) {
        self.counts[METHODS.iter().position(|candidate| *candidate == method).unwrap_or(0)] += 1;
        self.started_at.get_or_insert(started_at);
    }

    pub(super) fn add_span(&mut self, span: Span) {
        self.spans.extend((!span.is_none()).then_some(span));
    }

    pub(super) fn finish(self, service: &RedisKeyService, failure: Option<&Failure>) {
        let Some(started_at) = self.started_at else { return };
        for (method, count) in METHODS.into_iter().zip(self.counts).filter(|(_, count)| *count > 0) {
            service.finish_requests(method, count, failure, started_at);
        }
        if let Some(failure) = failure {
            for span in self.spans {
                span.in_scope(|| traces::mark_current_span_failed(failure.reason().as_str()));
            }
        }
    }
}

/// Returns the method under which a request is counted if it fails, so that its effect is unknown.
pub(super) fn method_of_failed_request(may_write: bool) -> RequestMethod {
    if may_write { RequestMethod::Update } else { RequestMethod::Get }
}

impl RedisKeyService {
    /// Unstable. Returns the span for a command, which is disabled unless the command is sampled.
    #[doc(hidden)]
    #[inline]
    pub fn start_span(&self, command_name: &'static str, traceparent: &str) -> Span {
        self.settings().trace_sampler.create_request_span(
            command_name,
            traceparent,
            &self.coordinator.env.rng,
        )
    }

    /// Unstable. Records a command that was denied a permit.
    #[doc(hidden)]
    pub fn record_rejection(&self, may_write: bool, failure: &Failure) {
        self.finish_requests(method_of_failed_request(may_write), 1, Some(failure), self.monotonic_now());
    }

    pub(super) fn finish_requests(
        &self,
        method: RequestMethod,
        count: u32,
        failure: Option<&Failure>,
        started_at: Duration,
    ) {
        let coordinator = &self.coordinator;
        coordinator.finish_requests(method, count, failure, self.monotonic_now().saturating_sub(started_at));
        match (failure, method) {
            (Some(_), _) => {}
            (None, RequestMethod::Get) => coordinator.counters.add_served_reads(count.into()),
            (None, _) => coordinator.counters.add_served_writes(count.into()),
        }
    }
}

/// Returns the `Method` label under which a write is counted in the metrics.
pub(super) fn metrics_label_for_write(write: &RedisKeyWrite) -> RequestMethod {
    match &write.action {
        // Such a key is never created again, so this is a logout that keeps the content readable. No quota may stop it.
        RedisKeyAction::CreateOrReplace(birth)
            if birth.creation_cause == RedisKeyCreationCause::DeleteAndRecreate
                && birth.redis_after_delete_rule_code == NEVER_RULE_CODE =>
        {
            RequestMethod::Revoke
        }
        RedisKeyAction::CreateOrReplace(birth)
            if birth.creation_cause != RedisKeyCreationCause::Compaction =>
        {
            RequestMethod::Create
        }
        RedisKeyAction::Delete { .. } => RequestMethod::Revoke,
        _ if write.changes.is_empty() => RequestMethod::Touch,
        _ => RequestMethod::Update,
    }
}
