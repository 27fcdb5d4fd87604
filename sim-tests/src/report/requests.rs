//! Collects the requests of a run, and their results, from its timeline.

use std::collections::BTreeMap;

use super::time::format_time_us;
use super::violation_subjects::EntitiesInViolation;
use crate::internal::plan::{Plan, PlannedOperation, SessionId};
use crate::internal::prose::{self, ClusterNames};
use crate::internal::record::{RequestResult, RunEvent, RunOutcome};

/// The category of a request's result, as the report shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RequestResultKind {
    Succeeded,
    AppliedButUnconfirmed,
    Rejected,
    OutcomeUnknown,
    NoResponse,
}

impl RequestResultKind {
    /// All result kinds, from best to worst.
    pub(super) const ALL: [Self; 5] = [
        Self::Succeeded,
        Self::AppliedButUnconfirmed,
        Self::Rejected,
        Self::OutcomeUnknown,
        Self::NoResponse,
    ];

    /// Returns the text that the report shows for this result kind.
    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Succeeded => "succeeded",
            Self::AppliedButUnconfirmed => "partially confirmed",
            Self::Rejected => "rejected",
            Self::OutcomeUnknown => "unknown",
            Self::NoResponse => "unanswered",
        }
    }

    /// Returns the name that identifies this result kind in CSS classes and SVG symbols.
    pub(super) fn css_name(self) -> &'static str {
        match self {
            Self::Succeeded => "succeeded",
            Self::AppliedButUnconfirmed => "partly",
            Self::Rejected => "refused",
            Self::OutcomeUnknown => "unknown",
            Self::NoResponse => "unanswered",
        }
    }
}

/// One request that a client sent during a run. A retry counts as a separate request.
pub(super) struct SentRequest<'a> {
    pub(super) operation_index: usize,
    pub(super) is_retry: bool,
    pub(super) sent_at_us: u64,
    /// The completion time in microseconds and the result, or `None` if the request never completed.
    pub(super) response: Option<(u64, &'a RequestResult)>,
    /// The planned operation that this request carries out. It is `None` for the extra requests that check
    /// that the cluster works again after the faults end.
    pub(super) planned_operation: Option<&'a PlannedOperation>,
}

impl SentRequest<'_> {
    pub(super) fn result_kind(&self) -> RequestResultKind {
        match self.response {
            None => RequestResultKind::NoResponse,
            Some((
                _,
                RequestResult::Acknowledged { .. } | RequestResult::Read { .. } | RequestResult::Succeeded,
            )) => RequestResultKind::Succeeded,
            Some((_, RequestResult::AppliedButUnconfirmed { .. })) => {
                RequestResultKind::AppliedButUnconfirmed
            }
            Some((_, RequestResult::Rejected(_))) => RequestResultKind::Rejected,
            Some((_, RequestResult::OutcomeUnknown)) => RequestResultKind::OutcomeUnknown,
        }
    }

    pub(super) fn session(&self) -> Option<SessionId> {
        self.planned_operation.map(|planned| planned.session)
    }

    /// Returns the request's number, followed by `retry` if this request is a retry.
    pub(super) fn label(&self) -> String {
        format!("{}{}", self.operation_index, if self.is_retry { " retry" } else { "" })
    }

    /// Describes the request's result, or returns `no response`.
    pub(super) fn describe_response(&self, names: &ClusterNames) -> String {
        self.response
            .map_or_else(|| "no response".into(), |(_, answer)| prose::describe_result(answer, names))
    }

    /// Returns the tooltip text, which includes the request's options, send time, result and latency.
    pub(super) fn tooltip(&self, names: &ClusterNames) -> String {
        let latency_text =
            self.response.map(|(at_us, _)| format!(" after {}", format_time_us(at_us - self.sent_at_us)));
        format!(
            "{}, at {}: {}{}",
            prose::describe_request(self.operation_index, self.is_retry, self.planned_operation),
            format_time_us(self.sent_at_us),
            self.describe_response(names),
            latency_text.unwrap_or_default()
        )
    }
}

/// Returns all requests of a run, in the order in which they were sent.
pub(super) fn collect_requests<'a>(plan: &'a Plan, outcome: &'a RunOutcome) -> Vec<SentRequest<'a>> {
    let mut requests: Vec<SentRequest<'a>> = Vec::new();
    let mut positions: BTreeMap<(usize, bool), usize> = BTreeMap::new();
    for (at_us, event) in &outcome.timeline {
        match event {
            RunEvent::RequestSent { operation_index, is_retry, .. } => {
                positions.insert((*operation_index, *is_retry), requests.len());
                requests.push(SentRequest {
                    operation_index: *operation_index,
                    is_retry: *is_retry,
                    sent_at_us: *at_us,
                    response: None,
                    planned_operation: plan.operations.get(*operation_index),
                });
            }
            RunEvent::RequestCompleted { operation_index, is_retry, result } => {
                let request = positions
                    .get(&(*operation_index, *is_retry))
                    .and_then(|position| requests.get_mut(*position));
                if let Some(request) = request {
                    request.response.get_or_insert((*at_us, result));
                }
            }
            _ => {}
        }
    }
    requests
}

/// Selects at most `count_max` requests to show, and returns them in the order in which they were sent.
///
/// Requests involved in the invariant violation are selected first, then failed requests, and then successful
/// ones. If one of these groups does not fit, it is sampled at even intervals.
pub(super) fn select_requests_for_display<'c, 'a>(
    requests: &'c [SentRequest<'a>],
    subjects: &EntitiesInViolation,
    count_max: usize,
) -> Vec<&'c SentRequest<'a>> {
    let rank = |request: &SentRequest<'_>| match () {
        () if request.session().is_some_and(|session| subjects.sessions.contains(&session)) => 0,
        () if subjects.operation_indexes.contains(&request.operation_index) => 0,
        () if request.result_kind() != RequestResultKind::Succeeded => 1,
        () => 2,
    };
    let mut selected: Vec<usize> = Vec::new();
    for current_rank in 0..=2 {
        let candidates: Vec<usize> =
            (0..requests.len()).filter(|index| rank(&requests[*index]) == current_rank).collect();
        let remaining = count_max - selected.len();
        let step = candidates.len().div_ceil(remaining.max(1)).max(1);
        selected.extend(candidates.into_iter().step_by(step).take(remaining));
    }
    selected.sort_unstable();
    selected.into_iter().map(|index| &requests[index]).collect()
}
