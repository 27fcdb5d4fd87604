//! Tracks which log entries of one partition a change feed reader has received.

use crate::session::{Dot, Origin, Retired, VersionVector};

/// The maximum number of skipped sequence number ranges to remember. The oldest range is dropped first.
const HOLES_MAX: usize = 64;

/// Whether a log entry should be delivered to a change feed reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Offer {
    /// The entry is next in order. Deliver it.
    Next,
    /// The entry was already delivered.
    Known,
    /// An earlier entry from the same origin must be delivered first. That entry is missing, or is further
    /// back in the log.
    Early,
}

/// A change feed reader's position in one partition: the last delivered sequence number of each origin.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    vector: VersionVector,
    /// The retired origins that the reader has finished with. `vector` omits them.
    retired: Retired,
    /// Inclusive ranges of sequence numbers that were skipped because the log had no entry for them. A valid
    /// copy of a rejected entry may still arrive later.
    holes: Vec<(Origin, u64, u64)>,
}

impl Progress {
    /// Creates a position that resumes after the writes in `vector` and those of the `retired` origins.
    #[must_use]
    pub fn after(mut vector: VersionVector, retired: Retired) -> Self {
        if crate::injected_bug!(FeedBeginsTooLate) {
            vector.dots.values_mut().for_each(|seq| *seq += 1);
        }
        Self { vector, retired, holes: Vec::new() }
    }

    /// Returns the version vector of the entries that were delivered or skipped.
    #[must_use]
    pub fn vector(&self) -> &VersionVector {
        &self.vector
    }

    /// Returns the retired origins that the reader has finished with.
    #[must_use]
    pub fn retired(&self) -> &Retired {
        &self.retired
    }

    /// Returns whether the reader has passed all writes in `wanted`.
    #[must_use]
    pub fn covers(&self, wanted: &VersionVector) -> bool {
        let is_told = |(origin, seq): (&Origin, &u64)| {
            self.vector.get(origin) >= *seq || *origin == Origin::RETIRED || self.retired.contains(*origin)
        };
        wanted.dots.iter().all(is_told)
    }

    /// Stops tracking the retired origins in `floors`. Returns `false` if some of their entries were never
    /// delivered.
    pub fn retire(&mut self, floors: &Retired) -> bool {
        let is_complete = self.retired.agrees(&self.vector, floors);
        self.retired.merge(floors);
        self.vector.dots.retain(|origin, _| !floors.contains(*origin));
        self.holes.retain(|(origin, ..)| !floors.contains(*origin));
        is_complete
    }

    /// Decides whether to deliver an entry that was just appended to the log, and if so, records it as
    /// delivered.
    pub fn offer(&mut self, dot: Dot) -> Offer {
        let told = self.vector.get(&dot.origin);
        if self.retired.contains(dot.origin) {
            Offer::Known
        } else if dot.seq == told + 1 {
            self.set(dot.origin, dot.seq);
            Offer::Next
        } else if dot.seq > told {
            Offer::Early
        } else if self.fill(dot) || crate::injected_bug!(FeedTellsTwice) {
            Offer::Next
        } else {
            Offer::Known
        }
    }

    /// Advances to an entry that was read from the log during catch-up. Returns `false` if the reader has
    /// already passed it.
    ///
    /// Any sequence numbers that this skips have no log entry, and are remembered as a gap.
    pub fn reach(&mut self, dot: Dot) -> bool {
        let told = self.vector.get(&dot.origin);
        if dot.seq <= told {
            return false;
        }
        if dot.seq > told + 1 {
            self.leave(dot.origin, told + 1, dot.seq - 1);
        }
        self.set(dot.origin, dot.seq);
        true
    }

    /// Skips the sequence numbers up to `last`, which have no log entries. An entry that arrives for one of
    /// them later is still delivered.
    pub fn pass_over(&mut self, origin: Origin, last: u64) {
        let told = self.vector.get(&origin);
        if last > told {
            self.leave(origin, told + 1, last);
            self.set(origin, last);
        }
    }

    /// Permanently skips the sequence numbers up to `last`, whose entries are no longer in the log.
    pub fn lose(&mut self, origin: Origin, last: u64) {
        if last > self.vector.get(&origin) {
            self.set(origin, last);
        }
    }

    fn set(&mut self, origin: Origin, seq: u64) {
        self.vector.dots.insert(origin, seq);
    }

    fn leave(&mut self, origin: Origin, first: u64, last: u64) {
        if self.holes.len() == HOLES_MAX {
            self.holes.remove(0);
        }
        self.holes.push((origin, first, last));
    }

    /// Removes `dot` from the gap that contains it. Returns `false` if it is not in any gap.
    fn fill(&mut self, dot: Dot) -> bool {
        let is_in = |(origin, first, last): &(Origin, u64, u64)| {
            *origin == dot.origin && (*first..=*last).contains(&dot.seq)
        };
        let Some(at) = self.holes.iter().position(is_in) else { return false };
        let (origin, first, last) = self.holes.swap_remove(at);
        if first < dot.seq {
            self.leave(origin, first, dot.seq - 1);
        }
        if dot.seq < last {
            self.leave(origin, dot.seq + 1, last);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::session::ReplicaId;

    fn dot(replica: u16, seq: u64) -> Dot {
        Dot { origin: Origin { replica: ReplicaId(replica), incarnation: 1 }, seq }
    }

    #[test]
    fn what_was_vacant_is_told_once_when_it_comes_after_all() {
        let mut progress = Progress::default();
        assert_eq!(progress.offer(dot(1, 1)), Offer::Next);
        assert!(progress.reach(dot(1, 6)));
        progress.pass_over(dot(1, 0).origin, 9);
        for (seq, offer) in [(4, Offer::Next), (4, Offer::Known), (2, Offer::Next), (9, Offer::Next)] {
            assert_eq!(progress.offer(dot(1, seq)), offer, "{seq}");
        }
        assert_eq!(progress.offer(dot(1, 6)), Offer::Known);
        assert_eq!(progress.offer(dot(1, 11)), Offer::Early);
        assert!(!progress.reach(dot(1, 5)));
    }

    #[test]
    fn what_is_lost_is_not_vacant() {
        let mut progress = Progress::default();
        progress.lose(dot(1, 0).origin, 9);
        assert_eq!(progress.offer(dot(1, 5)), Offer::Known);
        assert_eq!(progress.offer(dot(1, 10)), Offer::Next);
        assert_eq!(
            Progress::after(progress.vector().clone(), Retired::default()).offer(dot(1, 10)),
            Offer::Known
        );
    }

    proptest! {
        /// Each entry is delivered exactly once and in order per origin, even if entries arrive out of order
        /// and the reader is restarted from its vector at any point.
        #[test]
        fn each_entry_is_told_once_and_in_order(
            arrivals in Just((0u64..40).collect::<Vec<_>>()).prop_shuffle(),
            replaced in proptest::collection::btree_set(0usize..40, 0..6),
        ) {
            let arrivals: Vec<Dot> =
                arrivals.into_iter().map(|number| dot(1 + (number % 2) as u16, 1 + number / 2)).collect();
            let (mut progress, mut told) = (Progress::default(), Vec::new());
            for (number, arrival) in arrivals.iter().enumerate() {
                if replaced.contains(&number) {
                    progress = Progress::after(progress.vector().clone(), Retired::default());
                }
                if progress.offer(*arrival) == Offer::Next {
                    told.push(*arrival);
                }
                // Catch up on the entries that are now contiguous in the log.
                loop {
                    let next = |dot: &&Dot| dot.seq == progress.vector().get(&dot.origin) + 1;
                    let Some(next) = arrivals[..=number].iter().find(next) else { break };
                    prop_assert!(progress.reach(*next));
                    told.push(*next);
                }
            }
            for replica in [1, 2] {
                let seqs: Vec<u64> =
                    told.iter().filter(|dot| dot.origin.replica.0 == replica).map(|dot| dot.seq).collect();
                prop_assert_eq!(seqs, (1..=20).collect::<Vec<_>>());
            }
        }
    }
}
