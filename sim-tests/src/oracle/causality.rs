//! The known causal order between writes.

use std::collections::BTreeSet;

use super::{Oracle, RequestId, TrackedRequest};

impl Oracle {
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
