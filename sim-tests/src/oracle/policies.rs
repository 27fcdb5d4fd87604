//! Determines which timeouts and session limits the namespace's policies may have imposed.

use super::expiry::RENEWALS_PER_IDLE_TIMEOUT_MAX;
use super::{Oracle, TrackedRequest};
use crate::internal::plan::{Action, PlannedPolicy, SessionId};

impl Oracle {
    /// Returns the requests that may have set a policy.
    pub(crate) fn policies(&self) -> impl Iterator<Item = (&TrackedRequest, PlannedPolicy)> {
        self.directory_writes().filter_map(|request| match request.action() {
            Action::SetPolicy(policy) => Some((request, policy)),
            _ => None,
        })
    }

    /// Returns the shortest idle and absolute timeouts with which a session may have been created, in microseconds.
    pub(super) fn shortest_own_timeouts_us(&self, session: SessionId) -> (u64, u64) {
        let mut idle_ms = self.plan().shape.idle_timeout_ms;
        let mut absolute_ms = self.plan().shape.absolute_timeout_ms;
        for (request, policy) in self.policies() {
            if self
                .requests_that_may_have_created(session)
                .iter()
                .any(|create| self.may_have_seen(create, request))
            {
                idle_ms = idle_ms.min(policy.idle_timeout_ms.map_or(u64::MAX, u64::from));
                absolute_ms = absolute_ms.min(policy.absolute_timeout_ms.map_or(u64::MAX, u64::from));
            }
        }
        (1_000 * idle_ms.min(absolute_ms), 1_000 * absolute_ms)
    }

    /// Returns whether a tightened policy may have expired a session by now, given the touches that `must_count`.
    pub(crate) fn may_be_expired_by_policy(
        &self,
        session: SessionId,
        must_count: impl Fn(&TrackedRequest) -> bool,
    ) -> bool {
        let creates = self.requests_that_may_have_created(session);
        let Some(created_us) = creates.iter().map(|create| create.sent_at_us).min() else { return false };
        let latest_us = self.now_us + self.clock_tolerance_us();
        self.policies().filter(|(_, policy)| policy.has_timeout()).any(|(request, policy)| {
            let was_idle = |timeout_ms: u32| {
                let timeout_us = 1_000 * u64::from(timeout_ms);
                let pause_us = (timeout_us - timeout_us / RENEWALS_PER_IDLE_TIMEOUT_MAX)
                    .saturating_sub(self.clock_tolerance_us());
                let touches: Vec<_> = self
                    .possibly_applied_writes(session)
                    .filter(|touch| touch.action() == Action::Touch && must_count(touch))
                    .collect();
                // The expiry is final, so any long pause counts, and not only the last one.
                touches
                    .iter()
                    .map(|touch| touch.latest_effect_us())
                    .chain([self.now_us])
                    .filter(|at_us| *at_us >= request.sent_at_us)
                    .any(|at_us| {
                        let earlier = touches.iter().filter(|touch| touch.was_applied_before(at_us));
                        earlier.map(|touch| self.first_attempt_sent_us(touch)).fold(created_us, u64::max)
                            + pause_us
                            <= at_us
                    })
            };
            // Deadlines are times, so a node whose clock error is still undetected misjudges them.
            self.cluster_history().had_any_clock_fault(self.now_us)
                || policy
                    .absolute_timeout_ms
                    .is_some_and(|ms| created_us + 1_000 * u64::from(ms) <= latest_us)
                || policy.idle_timeout_ms.is_some_and(was_idle)
        })
    }

    /// Returns whether a session may have the tombstone of a tightened policy, which reads as not found.
    pub(crate) fn may_have_policy_tombstone(&self, session: SessionId) -> bool {
        self.may_be_expired_by_policy(session, |touch| self.has_applied_and_kept(touch))
    }

    fn has_applied_and_kept(&self, write: &TrackedRequest) -> bool {
        write
            .write_node_and_response_time_us()
            .is_some_and(|(node, _)| self.has_applied(node, write, (self.now_us, self.now_us)))
    }

    /// Returns the lowest limit on sessions per user that any node may have enforced.
    pub(super) fn lowest_session_limit(&self) -> Option<u64> {
        let limits = self.policies().filter_map(|(_, policy)| policy.sessions_max.map(u64::from));
        limits.chain(self.plan().shape.sessions_per_principal_max).min()
    }

    /// Returns a limit on sessions per user that must apply once the replicas agree.
    pub(crate) fn final_session_limit(&self) -> Option<u64> {
        let initial = self.plan().shape.sessions_per_principal_max;
        let Some((last, policy)) = self.policies().last() else { return initial };
        // A limit wins over its concurrent removal, but any concurrent limit may win over it.
        let may_be_removed = self
            .policies()
            .any(|(other, policy)| policy.sessions_max.is_none() && self.may_have_seen(other, last));
        policy.sessions_max.filter(|_| self.is_write_guaranteed_durable(last) && !may_be_removed)?;
        self.policies().filter_map(|(_, policy)| policy.sessions_max.map(u64::from)).chain(initial).max()
    }
}
