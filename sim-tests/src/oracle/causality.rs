//! The known causal order between writes.

use std::collections::BTreeSet;

use super::{Oracle, RequestId, TrackedRequest};
use crate::internal::plan::{NodeId, SimulationDetailLevel};
use crate::retry_policy::may_reach_several_nodes;

impl Oracle {
    /// Returns whether every replica that applied `later` already had the operation of `earlier`.
    pub(crate) fn must_have_seen(&self, later: &TrackedRequest, earlier: &TrackedRequest) -> bool {
        let session = earlier.planned_operation.session;
        let is_only_create =
            earlier.action().is_create() && self.requests_that_may_have_created(session).len() == 1;
        // A retry may only repeat the result of the first request, whose token was older.
        let is_in_token =
            || self.attempts(later.id.0).all(|attempt| attempt.writes_covered_by_token.contains(&earlier.id));
        later.id.0 != earlier.id.0
            && (is_only_create
                || is_in_token()
                || self.has_replicated_before(earlier, later)
                || self.rotations_leading_to_id(later.presented_session_id).contains(&earlier.id.0)
                || self.only_applying_node(later).is_some_and(|node| {
                    self.must_node_have(node, earlier, (later.sent_at_us, later.latest_effect_us()))
                }))
    }

    /// Returns whether every replica had `earlier` before `later` was sent.
    pub(super) fn has_replicated_before(&self, earlier: &TrackedRequest, later: &TrackedRequest) -> bool {
        let span_us = (self.first_attempt_sent_us(later), later.latest_effect_us());
        self.cluster_history().must_have_replicated(earlier.latest_effect_us(), span_us)
    }

    /// Like [`Self::must_have_seen`], but false if a retry may have applied `earlier` again elsewhere.
    pub(crate) fn must_follow(&self, later: &TrackedRequest, earlier: &TrackedRequest) -> bool {
        self.must_have_seen(later, earlier) && self.is_applied_at_most_once(earlier.id.0)
            || earlier.may_have_effect()
                && self.attempts(earlier.id.0).all(|attempt| self.has_replicated_before(attempt, later))
    }

    /// Returns whether `earlier` can have reached the replica that applied `later` in time.
    pub(crate) fn may_have_seen(&self, later: &TrackedRequest, earlier: &TrackedRequest) -> bool {
        let span_us = (self.first_attempt_sent_us(earlier), later.latest_effect_us());
        span_us.0 <= span_us.1
            && match (self.only_applying_node(earlier), self.only_applying_node(later)) {
                (Some(from), Some(to)) => self.cluster_history().may_replicate(from, to, span_us),
                _ => true,
            }
    }

    /// Returns the node that applied a write, unless another attempt may have taken effect too.
    pub(crate) fn only_applying_node(&self, write: &TrackedRequest) -> Option<NodeId> {
        let (node, _) = write.write_node_and_response_time_us()?;
        (!write.id.1 && !self.may_have_failed_over(write)).then_some(node)
    }

    /// Returns whether an operation was applied at most once. A retry applies it again on a replica that has not
    /// seen the first attempt.
    pub(super) fn is_applied_at_most_once(&self, operation: usize) -> bool {
        !self.attempts(operation).any(|attempt| self.may_have_failed_over(attempt))
            && self.upper_bound_on_operation_runs(operation) == 1
    }

    fn may_have_failed_over(&self, request: &TrackedRequest) -> bool {
        self.plan().level == SimulationDetailLevel::FullStack
            && may_reach_several_nodes(request.planned_operation.client_index, request.action())
    }

    /// Returns whether `later` is known to have been applied on a replica that already had `earlier`.
    fn is_causally_after(&self, later: &TrackedRequest, earlier: &TrackedRequest) -> bool {
        // A retry may be deduplicated and have no effect of its own, so it proves no more than the first
        // request does.
        if later.id.1 {
            return false;
        }
        if later.writes_covered_by_token.contains(&earlier.id) {
            return true;
        }
        let (Some((node, later_us)), Some((earlier_node, earlier_us))) =
            (later.write_node_and_response_time_us(), earlier.write_node_and_response_time_us())
        else {
            return false;
        };
        node == earlier_node
            && earlier_us < later.sent_at_us
            && self.cluster_history().must_retain_write(
                node,
                earlier.persistence(),
                (earlier.sent_at_us, earlier_us),
                later_us,
            )
    }

    /// Returns whether the write `earlier` must have been overwritten on a replica that has applied all
    /// `required` writes.
    ///
    /// That is the case if a write in `required` satisfies `conflicts` and is causally after `earlier`. If
    /// `earlier` was retried, each attempt that may have taken effect needs such a write.
    pub(super) fn is_write_superseded(
        &self,
        earlier: &TrackedRequest,
        required: &BTreeSet<RequestId>,
        conflicts: impl Fn(&TrackedRequest) -> bool,
    ) -> bool {
        let operation = earlier.id.0;
        let effects = [(operation, false), (operation, true)];
        let mut effects =
            effects.iter().filter_map(|id| self.request(*id)).filter(|request| request.may_have_effect());
        let later = required.iter().filter(|id| id.0 != operation).filter_map(|id| self.request(*id));
        let later: Vec<&TrackedRequest> = later.filter(|request| conflicts(request)).collect();
        // The first request and its retry may have been seen by different conflicting writes.
        effects.all(|effect| later.iter().any(|later| self.is_causally_after(later, effect)))
    }

    /// Returns whether the request `other` may have been applied after the request `earlier`. Returns `false`
    /// if one is a retry of the other, or if `other` was applied before `earlier` was first sent.
    pub(super) fn may_be_applied_after(&self, other: &TrackedRequest, earlier: &TrackedRequest) -> bool {
        other.id.0 != earlier.id.0 && !other.was_applied_before(self.first_attempt_sent_us(earlier))
    }
}
