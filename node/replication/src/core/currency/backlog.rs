//! Tracks the entries that one peer has reported and that this node still lacks.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::time::Duration;

use crdts::CvRDT;
use sojourn_model::session::{Dot, Partition};

use crate::core::Held;
use crate::vectors::PartitionVectors;

/// A snapshot of a peer's version vectors, which this node must catch up to.
pub(super) struct Target {
    pub(super) vectors: PartitionVectors,
    /// When this node learned that it lacks these entries.
    pub(super) noticed_at: Duration,
    /// The earliest time at which the missing entries can have been written.
    pub(super) written_after: Duration,
    /// Whether a recovering node must reach this target before it serves.
    pub(super) is_initial: bool,
}

/// The catch-up targets for one peer. The oldest target stays fixed, so that it can be reached even under
/// constant writes. All later targets are merged into one.
pub(super) struct Backlog {
    pub(super) oldest: Target,
    newer: Option<Target>,
    /// The number of entries of `oldest_target` that were missing at the last tick.
    lacked: u64,
    stalled_for: Duration,
}

impl Backlog {
    pub(super) fn new(oldest: Target) -> Self {
        Self { oldest, newer: None, lacked: u64::MAX, stalled_for: Duration::ZERO }
    }

    pub(super) fn add(&mut self, target: Target) {
        let Some(newer) = &mut self.newer else {
            self.newer = Some(target);
            return;
        };
        // The merged target keeps its earlier timestamps, so the lag is never underestimated.
        newer.is_initial |= target.is_initial;
        for (partition, vector) in target.vectors {
            newer.vectors.entry(partition).or_default().merge(vector);
        }
    }

    pub(super) fn has_initial(&self) -> bool {
        self.oldest.is_initial || self.newer.as_ref().is_some_and(|newer| newer.is_initial)
    }

    /// Drops the targets that this node has reached, and returns whether any remain. Stops at the first
    /// partition that is still behind, because this runs after every batch.
    pub(super) fn advance(&mut self, held: &dyn Held) -> bool {
        loop {
            while let Some(first) = self.oldest.vectors.first_entry() {
                if held.lacking(*first.key(), first.get()) > 0 {
                    return true;
                }
                first.remove();
            }
            match self.newer.take() {
                Some(newer) => *self = Self::new(newer),
                None => return false,
            }
        }
    }

    pub(super) fn lacking(&self, held: &dyn Held) -> u64 {
        let each = self.oldest.vectors.iter().map(|(partition, vector)| held.lacking(*partition, vector));
        each.fold(0, u64::saturating_add)
    }

    /// Updates and returns how long the oldest target has made no progress. `elapsed` is the time to add if
    /// nothing has arrived since the last call.
    pub(super) fn measure(&mut self, held: &dyn Held, idle: Duration) -> Duration {
        let lacking = self.lacking(held);
        let has_advanced = lacking < std::mem::replace(&mut self.lacked, lacking);
        self.stalled_for = if has_advanced { Duration::ZERO } else { self.stalled_for + idle };
        self.stalled_for
    }

    pub(super) fn retain(&mut self, mut keep: impl FnMut(Partition, Dot) -> bool) {
        for target in std::iter::once(&mut self.oldest).chain(&mut self.newer) {
            for (partition, vector) in &mut target.vectors {
                vector.dots.retain(|origin, seq| keep(*partition, Dot { origin: *origin, seq: *seq }));
            }
        }
    }
}
