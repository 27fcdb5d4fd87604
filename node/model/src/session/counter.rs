//! A PN-counter, which replicas can increment and decrement without coordination.

use std::collections::BTreeSet;

use crdts::{CmRDT, CvRDT, Dot, PNCounter, pncounter};

use super::Origin;

#[doc(hidden)]
pub use crate::compat::session_counter::*;

/// The maximum total that one node may add to a counter between restarts. The same limit applies to the total
/// that it subtracts.
pub const COUNTER_TOTAL_PER_WRITER_MAX: u64 = i64::MAX as u64;

/// The error for a counter change that would make one node's total increments, or its total decrements,
/// exceed `i64::MAX`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "one node's increments to a counter may total at most {COUNTER_TOTAL_PER_WRITER_MAX}, and so may its decrements"
)]
pub struct CounterOverflow;

/// The totals that one node has added to and subtracted from a counter during one incarnation (between two
/// restarts).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CounterContribution {
    /// The node that made the increments and decrements, with its incarnation (restart number).
    pub origin: Origin,
    /// The sum of this writer's increments.
    pub added: u64,
    /// The sum of this writer's decrements.
    pub subtracted: u64,
}

impl CounterContribution {
    pub(crate) fn net_amount(&self) -> i128 {
        i128::from(self.added) - i128::from(self.subtracted)
    }
}

/// A replicated counter: a [`crdts::PNCounter`] that can also list each writer's contribution.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counter {
    crdt: PNCounter<Origin>,
    // `PNCounter` does not expose its actors, so they are tracked here.
    origins: BTreeSet<Origin>,
}

impl Counter {
    /// Returns the change that adds `amount` on behalf of `origin`. A negative amount subtracts.
    ///
    /// The result contains only that origin's new totals. Merge it into the counter to apply it.
    ///
    /// # Errors
    /// Returns [`CounterOverflow`] if the origin's total would exceed `AMOUNT_MAX`.
    pub fn add(&self, origin: Origin, amount: i64) -> Result<Self, CounterOverflow> {
        // The fragment carries the origin's running total, not the increment, so merging it twice or out of
        // order is harmless.
        let mut share = self.contribution_of_origin(origin);
        if crate::injected_bug!(CounterSendsTheStep) {
            share = CounterContribution { origin, added: 0, subtracted: 0 };
        }
        let total = if amount >= 0 { &mut share.added } else { &mut share.subtracted };
        let sum = total.saturating_add(amount.unsigned_abs());
        if sum > COUNTER_TOTAL_PER_WRITER_MAX {
            return Err(CounterOverflow);
        }
        *total = sum;
        let mut fragment = Self::default();
        fragment.insert_contribution(share);
        Ok(fragment)
    }

    /// Returns the sum of all increments and decrements, clamped to the range of `i64`.
    #[must_use]
    pub fn value(&self) -> i64 {
        clamp_to_i64(self.contributions().map(|share| share.net_amount()).sum())
    }

    /// Merges another copy into this one, keeping the higher totals of each writer.
    pub fn merge(&mut self, other: Self) {
        self.crdt.merge(other.crdt);
        self.origins.extend(other.origins);
    }

    /// Returns each writer's contribution to the counter, sorted by the writer's `Origin`.
    pub fn contributions(&self) -> impl ExactSizeIterator<Item = CounterContribution> + '_ {
        self.origins.iter().map(|&origin| self.contribution_of_origin(origin))
    }

    /// Records the total increments and decrements of a writer that has not changed this counter before. Does
    /// nothing if both are 0.
    pub(crate) fn insert_contribution(&mut self, share: CounterContribution) {
        let CounterContribution { origin, added, subtracted } = share;
        for (counter, dir) in [(added, pncounter::Dir::Pos), (subtracted, pncounter::Dir::Neg)] {
            if counter > 0 {
                self.crdt.apply(pncounter::Op { dot: Dot::new(origin, counter), dir });
                self.origins.insert(origin);
            }
        }
    }

    fn contribution_of_origin(&self, origin: Origin) -> CounterContribution {
        // `inc` and `dec` return the next operation without applying it, so the current total is one less.
        // Totals are at most 2^63 - 1, so this cannot overflow.
        CounterContribution {
            origin,
            added: self.crdt.inc(origin).dot.counter - 1,
            subtracted: self.crdt.dec(origin).dot.counter - 1,
        }
    }
}

/// Clamps a counter's total to the `i64` value that clients see.
pub(crate) fn clamp_to_i64(sum: i128) -> i64 {
    i64::try_from(sum).unwrap_or(if sum < 0 { i64::MIN } else { i64::MAX })
}
