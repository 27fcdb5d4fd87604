//! Bounds how many times an operation may have taken effect, given its retries.

use std::collections::BTreeSet;

use super::{Oracle, RequestId, RequestStatus, TrackedRequest};
use crate::internal::plan::{Action, SessionId, SimulationDetailLevel};

/// The minimum time for which a node remembers an idempotency key, in microseconds. It is the node's
/// configured retention time, minus a margin for clock error.
const IDEMPOTENCY_WINDOW_US: u64 = 110_000_000;

/// The maximum number of attempts that a client makes for one request.
const ATTEMPTS_PER_REQUEST_MAX: usize = 4;

impl Oracle {
    /// Returns the maximum number of times that an operation may have taken effect.
    ///
    /// The idempotency key limits this to one, unless a retry went to another node or followed a restart.
    pub(super) fn upper_bound_on_operation_runs(&self, operation: usize) -> usize {
        let requests = [(operation, false), (operation, true)];
        let requests: Vec<&TrackedRequest> = requests.iter().filter_map(|id| self.request(*id)).collect();
        let effects: Vec<&TrackedRequest> =
            requests.iter().copied().filter(|request| request.may_have_effect()).collect();
        if self.was_retry_deduplicated(&effects) {
            return 1;
        }
        effects.iter().map(|request| self.upper_bound_on_times_applied(request)).sum()
    }

    /// Returns the maximum number of times that an increment may have taken effect. At the full level, a region's
    /// replicas share the idempotency key, and never repeat an increment whose outcome they do not know.
    fn upper_bound_on_increments(&self, operation: usize) -> usize {
        let bound = self.upper_bound_on_operation_runs(operation);
        if bound <= 1 || self.plan().level == SimulationDetailLevel::Core {
            return bound;
        }
        let attempts = self.attempts(operation);
        let from_us = attempts.clone().map(|it| it.sent_at_us).min().unwrap_or_default();
        let until_us =
            attempts.clone().map(|it| it.latest_effect_us().min(self.now_us)).max().unwrap_or(from_us);
        let nodes: Vec<_> =
            attempts.map(|it| it.write_node_and_response_time_us().map(|(node, _)| node)).collect();
        let is_detected = until_us - from_us < IDEMPOTENCY_WINDOW_US
            && self.cluster_health().must_detect_retry(&nodes, from_us, until_us);
        if is_detected { 1 } else { bound }
    }

    /// Returns whether a request and its retry were both handled by the same node, with no restart in
    /// between. That node then applied the operation only once.
    fn was_retry_deduplicated(&self, effects: &[&TrackedRequest]) -> bool {
        let [first, second] = effects else { return false };
        let (Some((node, _)), Some((second_node, end_us))) =
            (first.write_node_and_response_time_us(), second.write_node_and_response_time_us())
        else {
            return false;
        };
        let start_us = first.sent_at_us;
        node == second_node
            && end_us - start_us < IDEMPOTENCY_WINDOW_US
            && self.cluster_history().restart_count(node, start_us, end_us) == 0
            && !self.cluster_history().had_clock_fault(node, start_us, end_us)
    }

    /// Returns an upper bound on how many times `request` was applied, counting the client's automatic
    /// retries.
    ///
    /// The bound assumes that the client retries on the same node, which detects duplicates by their
    /// idempotency key. A restart erases those keys, so each restart raises the bound by one.
    fn upper_bound_on_times_applied(&self, request: &TrackedRequest) -> usize {
        let until_us = request.completed_at_us.unwrap_or(u64::MAX);
        let restarts = match request.status {
            RequestStatus::Acknowledged(node) | RequestStatus::AppliedWithoutQuorumOn(node) => {
                self.cluster_history().restart_count(node, request.sent_at_us, until_us)
            }
            _ => self.cluster_history().highest_restart_count(request.sent_at_us, until_us),
        };
        (1 + restarts).min(ATTEMPTS_PER_REQUEST_MAX)
    }

    /// Returns the lowest and highest value that the session's counter may have on a replica that has all
    /// writes in `required`.
    pub(crate) fn possible_counter_range(
        &self,
        session: SessionId,
        required: &BTreeSet<RequestId>,
    ) -> (i64, i64) {
        let mut counter_min = 0;
        let mut counter_max = 0;
        let adds = self.possibly_applied_writes(session).filter_map(|request| {
            match request.planned_operation.action {
                Action::AddToCounter { amount } => Some((request.id.0, i64::from(amount))),
                _ => None,
            }
        });
        // The set collapses a request and its retry into one entry, because `upper_bound_on_increments` accounts for
        // both.
        for (operation, amount) in adds.collect::<BTreeSet<_>>() {
            let is_required = [false, true].iter().any(|is_retry| required.contains(&(operation, *is_retry)));
            let fewest_total = i64::from(is_required) * amount;
            let most_total =
                i64::try_from(self.upper_bound_on_increments(operation)).unwrap_or(i64::MAX) * amount;
            // Amounts can be negative, so either total may be the lower bound.
            counter_min += fewest_total.min(most_total);
            counter_max += fewest_total.max(most_total);
        }
        (counter_min, counter_max)
    }
}
