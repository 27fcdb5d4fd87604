//! Computes the earliest and latest times at which a session may expire. All times are true simulated time,
//! without any node's clock skew.

use std::collections::BTreeSet;

use super::content::SessionObservation;
use super::{Oracle, RequestId, TrackedRequest};
use crate::internal::plan::{Action, SessionId};

/// Limits how often touches (requests that restart a session's idle timeout) cause a write. A node skips a
/// touch that would extend the idle deadline by less than the idle timeout divided by this number.
pub(super) const RENEWALS_PER_IDLE_TIMEOUT_MAX: u64 = 20;

impl Oracle {
    /// Returns the maximum difference between two healthy clocks, plus a margin for rounding.
    pub(super) fn clock_tolerance_us(&self) -> u64 {
        1_000 * self.plan().shape.clock_offset_ms_max + 100_000
    }

    /// Returns whether the session may have expired by the time of `observation`. `required` lists the writes
    /// that the observed replica must have applied. Only those count as extending the idle timeout.
    pub(super) fn may_be_expired(
        &self,
        observation: SessionObservation<'_>,
        required: &BTreeSet<RequestId>,
    ) -> bool {
        self.may_be_past_own_deadline(observation, required)
            || self.may_be_expired_by_policy(observation.session, |touch| required.contains(&touch.id))
    }

    /// Like [`Self::may_be_expired`], but only by the timeouts with which the session was created.
    pub(crate) fn may_be_past_own_deadline(
        &self,
        observation: SessionObservation<'_>,
        required: &BTreeSet<RequestId>,
    ) -> bool {
        let observed_us = observation.latest_read_time_us;
        let may_have_wrong_clock = match observation.node {
            Some(node) => self.cluster_history().had_clock_fault(
                node,
                observed_us.saturating_sub(5_000_000),
                observed_us,
            ),
            None => self.cluster_history().had_any_clock_fault(observed_us),
        };
        let Some(absolute_us) = self.earliest_absolute_deadline_us(observation.session) else { return true };
        let (idle_us, _) = self.shortest_own_timeouts_us(observation.session);
        let uses = required
            .iter()
            .filter_map(|id| self.request(*id))
            .filter(|request| !self.may_have_used_wrong_clock(request));
        let used_us = uses.filter_map(|request| match request.planned_operation.action {
            action if action.is_create() => Some(self.first_attempt_sent_us(request)),
            // The node may have skipped this touch, so assume the earliest deadline that would allow the
            // skip.
            Action::Touch => Some(
                self.first_attempt_sent_us(request).saturating_sub(idle_us / RENEWALS_PER_IDLE_TIMEOUT_MAX),
            ),
            _ => None,
        });
        let Some(used_us) = used_us.max() else { return true };
        may_have_wrong_clock || observed_us + self.clock_tolerance_us() >= absolute_us.min(used_us + idle_us)
    }

    /// Returns the earliest possible absolute deadline of a session, in microseconds since the start of the
    /// run.
    ///
    /// Returns `None` if the session was never created, or if a faulty clock may have set the deadline.
    pub(crate) fn earliest_absolute_deadline_us(&self, session: SessionId) -> Option<u64> {
        let creates = self.requests_that_may_have_created(session);
        if creates.iter().any(|create| self.may_have_used_wrong_clock(create)) {
            return None;
        }
        let first_us = creates.iter().map(|create| create.sent_at_us).min()?;
        Some(first_us + self.shortest_own_timeouts_us(session).1)
    }

    /// Returns the earliest possible idle deadline of a session, in microseconds since the start of the run.
    /// Returns `None` if the session was never created, or if a faulty clock may have set the deadline.
    pub(crate) fn earliest_idle_deadline_us(&self, session: SessionId) -> Option<u64> {
        let (idle_us, absolute_us) = self.shortest_own_timeouts_us(session);
        Some(self.earliest_absolute_deadline_us(session)? - (absolute_us - idle_us))
    }

    /// Returns the latest possible absolute deadline of a session, in microseconds since the start of the
    /// run. Returns `None` if the session was never created, or if a faulty clock may have set the deadline.
    pub(crate) fn latest_absolute_deadline_us(&self, session: SessionId) -> Option<u64> {
        let creates = self.requests_that_may_have_created(session);
        if creates.iter().any(|create| self.may_have_used_wrong_clock(create)) {
            return None;
        }
        // A create with an unknown result may have been applied as late as now.
        let applied_times_us = creates.iter().map(|create| {
            create.write_node_and_response_time_us().map_or(self.now_us, |(_, applied_us)| applied_us)
        });
        Some(
            applied_times_us.max()?
                + 1_000 * self.plan().shape.absolute_timeout_ms
                + self.clock_tolerance_us(),
        )
    }

    /// Returns the time at which `request` was first sent. For a retry, this is the original request's send
    /// time, because a node responds to a retry with the original result.
    pub(crate) fn first_attempt_sent_us(&self, request: &TrackedRequest) -> u64 {
        self.request((request.id.0, false))
            .map_or(request.sent_at_us, |first| first.sent_at_us.min(request.sent_at_us))
    }

    /// Returns the time by which a session has certainly expired, considering only the writes sent before
    /// `from_us`. Returns `None` if there is no such time, for example because a write is still in flight.
    pub(crate) fn latest_possible_expiry_us(&self, session: SessionId, from_us: u64) -> Option<u64> {
        let mut idle_expiry_us = 0;
        for request in self.possibly_applied_writes(session).filter(|request| request.sent_at_us < from_us) {
            // A write that is in flight or has an unknown result may still extend the idle deadline, so there
            // is no bound.
            let (_, applied_us) = request
                .write_node_and_response_time_us()
                .filter(|_| !self.may_have_used_wrong_clock(request))?;
            idle_expiry_us = idle_expiry_us.max(applied_us + 1_000 * self.plan().shape.idle_timeout_ms);
        }
        let absolute_us = self.latest_absolute_deadline_us(session)?;
        Some(absolute_us.min(idle_expiry_us + self.clock_tolerance_us()))
    }

    /// Returns the requests that may have created a session.
    pub(crate) fn requests_that_may_have_created(&self, session: SessionId) -> Vec<&TrackedRequest> {
        self.possibly_applied_writes(session)
            .filter(|request| request.planned_operation.action.is_create())
            .collect()
    }

    /// Returns whether the node that applied a request may have had a wrong clock. If that node is unknown,
    /// returns whether any node may have had one.
    fn may_have_used_wrong_clock(&self, request: &TrackedRequest) -> bool {
        match request.write_node_and_response_time_us() {
            Some((node, applied_us)) => {
                self.cluster_history().had_clock_fault(node, request.sent_at_us, applied_us)
            }
            None => self.cluster_history().had_any_clock_fault(self.now_us),
        }
    }
}
