//! Bounds the times at which a session may expire, measured in true time.

use std::collections::BTreeSet;

use super::content::Look;
use super::{Call, CallId, Oracle};
use crate::plan::{Action, SessionId};

/// A node skips a touch that would extend the idle deadline by less than the idle timeout divided by this
/// number.
const TOUCH_SHARE: u64 = 20;

impl Oracle {
    /// Returns the maximum difference between two healthy clocks, plus a margin for rounding.
    pub(super) fn tolerance_us(&self) -> u64 {
        1_000 * self.plan().shape.clock_offset_ms_max + 100_000
    }

    /// Returns whether the session may have expired by the time of an observation, on a replica that has all
    /// `required` writes.
    pub(super) fn may_be_expired(&self, look: Look<'_>, required: &BTreeSet<CallId>) -> bool {
        let looked_us = look.until_us;
        let is_off = match look.node {
            Some(node) => {
                self.nodes().has_clock_trouble(node, looked_us.saturating_sub(5_000_000), looked_us)
            }
            None => self.nodes().has_any_clock_trouble(looked_us),
        };
        let Some(absolute_us) = self.absolute_deadline_us_min(look.session) else { return true };
        let idle_us = 1_000 * self.plan().shape.idle_timeout_ms;
        let uses = required.iter().filter_map(|id| self.call(*id)).filter(|call| !self.was_clock_off(call));
        let used_us = uses.filter_map(|call| match call.planned.action {
            Action::Create => Some(self.first_sent_us(call)),
            // The node may have skipped this touch, so assume the earliest deadline that would allow the
            // skip.
            Action::Touch => Some(self.first_sent_us(call).saturating_sub(idle_us / TOUCH_SHARE)),
            _ => None,
        });
        let Some(used_us) = used_us.max() else { return true };
        is_off || looked_us + self.tolerance_us() >= absolute_us.min(used_us + idle_us)
    }

    /// Returns the earliest possible absolute deadline of a session, in true time.
    ///
    /// Returns `None` if the session was never created, or if a faulty clock may have set the deadline.
    pub(crate) fn absolute_deadline_us_min(&self, session: SessionId) -> Option<u64> {
        let creates = self.creates(session);
        if creates.iter().any(|create| self.was_clock_off(create)) {
            return None;
        }
        let first_us = creates.iter().map(|create| create.invoked_us).min()?;
        Some(first_us + 1_000 * self.plan().shape.absolute_timeout_ms)
    }

    /// Returns the earliest possible idle deadline of a session that is never touched, in true time. Returns
    /// `None` if the deadline cannot be bounded.
    pub(crate) fn idle_deadline_us_min(&self, session: SessionId) -> Option<u64> {
        let shape = &self.plan().shape;
        let absolute_us = self.absolute_deadline_us_min(session)?;
        Some(absolute_us - 1_000 * (shape.absolute_timeout_ms - shape.idle_timeout_ms))
    }

    /// Returns the latest possible absolute deadline of a session, in true time. Returns `None` if the
    /// deadline cannot be bounded.
    pub(crate) fn absolute_deadline_us_max(&self, session: SessionId) -> Option<u64> {
        let creates = self.creates(session);
        if creates.iter().any(|create| self.was_clock_off(create)) {
            return None;
        }
        // A create with an unknown result may have been applied as late as now.
        let ends = creates.iter().map(|create| create.made().map_or(self.now_us, |(_, made_us)| made_us));
        Some(ends.max()? + 1_000 * self.plan().shape.absolute_timeout_ms + self.tolerance_us())
    }

    /// Returns the time at which a request's operation was first sent. A deduplicated retry has no effect of
    /// its own, so the first request's time applies.
    pub(crate) fn first_sent_us(&self, call: &Call) -> u64 {
        self.call((call.id.0, false)).map_or(call.invoked_us, |first| first.invoked_us.min(call.invoked_us))
    }

    /// Returns the time by which a session has certainly expired, ignoring the requests that were sent at or
    /// after `from_us`. Returns `None` if that time cannot be bounded.
    pub(crate) fn over_us(&self, session: SessionId, from_us: u64) -> Option<u64> {
        let mut over_us = 0;
        for call in self.effects(session).filter(|call| call.invoked_us < from_us) {
            // A write that is in flight or has an unknown result may still extend the idle deadline, so there
            // is no bound.
            let (_, made_us) = call.made().filter(|_| !self.was_clock_off(call))?;
            over_us = over_us.max(made_us + 1_000 * self.plan().shape.idle_timeout_ms);
        }
        let absolute_us = self.absolute_deadline_us_max(session)?;
        Some(absolute_us.min(over_us + self.tolerance_us()))
    }

    /// Returns the requests that may have created a session.
    pub(crate) fn creates(&self, session: SessionId) -> Vec<&Call> {
        self.effects(session).filter(|call| call.planned.action == Action::Create).collect()
    }

    /// Returns whether the node that applied a request may have had a wrong clock. If the node is unknown,
    /// any node's clock counts.
    fn was_clock_off(&self, call: &Call) -> bool {
        match call.made() {
            Some((node, made_us)) => self.nodes().has_clock_trouble(node, call.invoked_us, made_us),
            None => self.nodes().has_any_clock_trouble(self.now_us),
        }
    }
}
