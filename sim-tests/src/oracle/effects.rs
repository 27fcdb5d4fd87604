//! Bounds how many times an operation may have taken effect, given its retries.

use std::collections::BTreeSet;

use super::{Call, CallId, Fate, Oracle};
use crate::plan::{Action, SessionId};

/// The minimum time for which a node remembers an idempotency key, in microseconds. It is the node's
/// idempotency window minus a margin for clock error.
const WINDOW_US: u64 = 110_000_000;

/// The maximum number of attempts that a client makes for one request.
const ATTEMPTS_MAX: usize = 4;

impl Oracle {
    /// Returns the maximum number of times that an operation may have taken effect.
    ///
    /// The idempotency key limits this to one, unless a retry went to another node or followed a restart.
    pub(super) fn effects_max(&self, operation: usize) -> usize {
        let sendings = [(operation, false), (operation, true)];
        let sendings: Vec<&Call> = sendings.iter().filter_map(|id| self.call(*id)).collect();
        let effects: Vec<&Call> = sendings.iter().copied().filter(|call| call.may_have_effect()).collect();
        if self.is_one(&effects) {
            return 1;
        }
        effects.iter().map(|call| self.tries_max(call)).sum()
    }

    /// Returns whether the same incarnation of one node handled both a request and its retry, and therefore
    /// deduplicated the retry.
    fn is_one(&self, effects: &[&Call]) -> bool {
        let [first, second] = effects else { return false };
        let (Some((node, _)), Some((same, end_us))) = (first.made(), second.made()) else { return false };
        let start_us = first.invoked_us;
        node == same
            && end_us - start_us < WINDOW_US
            && self.nodes().restarts(node, start_us, end_us) == 0
            && !self.nodes().has_clock_trouble(node, start_us, end_us)
    }

    /// Returns the maximum number of a request's attempts that may have taken effect.
    ///
    /// A client retries only on the same node, which forgets the idempotency key each time it restarts.
    fn tries_max(&self, call: &Call) -> usize {
        let until_us = call.answered_us.unwrap_or(u64::MAX);
        let restarts = match call.fate {
            Fate::Acknowledged(node) | Fate::Partly(node) => {
                self.nodes().restarts(node, call.invoked_us, until_us)
            }
            _ => self.nodes().restarts_of_any(call.invoked_us, until_us),
        };
        (1 + restarts).min(ATTEMPTS_MAX)
    }

    /// Returns the minimum and maximum value of counter `n` on a replica that has all `required` writes.
    pub(crate) fn counter_range(&self, session: SessionId, required: &BTreeSet<CallId>) -> (i64, i64) {
        let (mut least, mut most) = (0, 0);
        let adds = self.effects(session).filter_map(|call| match call.planned.action {
            Action::Add { amount } => Some((call.id.0, i64::from(amount))),
            _ => None,
        });
        // The set collapses a request and its retry into one entry, because `times_applied_max` accounts for
        // both.
        for (operation, amount) in adds.collect::<BTreeSet<_>>() {
            let is_required = [false, true].iter().any(|again| required.contains(&(operation, *again)));
            let few = i64::from(is_required) * amount;
            let many = i64::try_from(self.effects_max(operation)).unwrap_or(i64::MAX) * amount;
            // Amounts can be negative, so either total may be the lower bound.
            least += few.min(many);
            most += few.max(many);
        }
        (least, most)
    }
}
