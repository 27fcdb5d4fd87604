//! Tracks which log entries of one partition a change feed reader has received.

use crate::session::{Dot, Origin, RetiredOrigins, VersionVector};

/// The maximum number of gaps in the log (ranges of missing sequence numbers) that a change feed reader
/// remembers, so that it can still deliver entries that arrive late. At the limit, the first gap in the list
/// is forgotten.
const REMEMBERED_LOG_GAPS_MAX: usize = 64;

/// Whether a log entry should be delivered to a change feed reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryDecision {
    /// The entry is next in order. Deliver it.
    Next,
    /// The entry was already delivered.
    Known,
    /// The entry cannot be delivered yet, because the reader has not received an earlier entry from the same
    /// writer.
    Early,
}

/// A change feed reader's position in one partition's log. For each writing node and incarnation, it stores
/// the sequence number of the last entry that was delivered to the reader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangeFeedReaderProgress {
    delivered_vector: VersionVector,
    /// The past node incarnations that this reader no longer tracks, because they make no more writes and
    /// every replica has their entries. `delivered_vector` omits them.
    retired_origins: RetiredOrigins,
    /// The gaps in the log that the reader skipped, each as (writing node, first sequence number, last
    /// sequence number).
    ///
    /// An entry that later fills a gap must still be delivered. For example, a valid copy of an entry may
    /// arrive after an invalid copy was rejected.
    skipped_seq_ranges: Vec<(Origin, u64, u64)>,
}

impl ChangeFeedReaderProgress {
    /// Creates the position of a reader that has already received the writes in `delivered_vector`, and all
    /// writes of the past node incarnations in `retired_origins`.
    #[must_use]
    pub fn starting_after(mut delivered_vector: VersionVector, retired_origins: RetiredOrigins) -> Self {
        if crate::injected_bug!(FeedBeginsTooLate) {
            delivered_vector.dots.values_mut().for_each(|seq| *seq += 1);
        }
        Self { delivered_vector, retired_origins, skipped_seq_ranges: Vec::new() }
    }

    /// Returns the reader's position in the log, as a version vector. It covers every log entry that the
    /// reader has received or skipped.
    #[must_use]
    pub fn delivered_vector(&self) -> &VersionVector {
        &self.delivered_vector
    }

    /// Returns the past node incarnations that this change feed reader no longer tracks. They make no more
    /// writes, and every replica has their log entries.
    #[must_use]
    pub fn retired_origins(&self) -> &RetiredOrigins {
        &self.retired_origins
    }

    /// Returns whether every write in `wanted` was already delivered or skipped.
    #[must_use]
    pub fn has_delivered_or_skipped_all(&self, wanted: &VersionVector) -> bool {
        let is_delivered = |(origin, seq): (&Origin, &u64)| {
            self.delivered_vector.get(origin) >= *seq
                || *origin == Origin::RETIRED
                || self.retired_origins.contains(*origin)
        };
        wanted.dots.iter().all(is_delivered)
    }

    /// Removes the old node incarnations in `retired` from this change feed position. Returns `false` if the
    /// feed's subscriber missed any of the writes that those incarnations made.
    pub fn stop_tracking_origins(&mut self, retired: &RetiredOrigins) -> bool {
        let is_complete =
            self.retired_origins.can_accept_retirement_proposal(&self.delivered_vector, retired);
        self.retired_origins.merge(retired);
        self.delivered_vector.dots.retain(|origin, _| !retired.contains(*origin));
        self.skipped_seq_ranges.retain(|(origin, ..)| !retired.contains(*origin));
        is_complete
    }

    /// Decides whether to deliver an entry that was just appended to the log, and if so, records it as
    /// delivered.
    pub fn decide_delivery(&mut self, dot: Dot) -> DeliveryDecision {
        let delivered_seq = self.delivered_vector.get(&dot.origin);
        if self.retired_origins.contains(dot.origin) {
            DeliveryDecision::Known
        } else if dot.seq == delivered_seq + 1 {
            self.set_delivered_seq(dot.origin, dot.seq);
            DeliveryDecision::Next
        } else if dot.seq > delivered_seq {
            DeliveryDecision::Early
        } else if self.remove_from_skipped_ranges(dot) || crate::injected_bug!(FeedTellsTwice) {
            DeliveryDecision::Next
        } else {
            DeliveryDecision::Known
        }
    }

    /// Advances a change feed reader to the write `dot` while it catches up from the log. Returns `false` if
    /// the reader has already passed that write.
    ///
    /// If this skips sequence numbers that have no log entry, they are remembered. Their entries are then
    /// still delivered if they arrive later.
    pub fn advance_to(&mut self, dot: Dot) -> bool {
        let delivered_seq = self.delivered_vector.get(&dot.origin);
        if dot.seq <= delivered_seq {
            return false;
        }
        if dot.seq > delivered_seq + 1 {
            self.add_skipped_range(dot.origin, delivered_seq + 1, dot.seq - 1);
        }
        self.set_delivered_seq(dot.origin, dot.seq);
        true
    }

    /// Advances the reader past `origin`'s sequence numbers up to `last_seq`, for which the log has no
    /// entries. If such an entry arrives later, it is still delivered.
    pub fn skip_missing_log_entries(&mut self, origin: Origin, last_seq: u64) {
        let delivered_seq = self.delivered_vector.get(&origin);
        if last_seq > delivered_seq {
            self.add_skipped_range(origin, delivered_seq + 1, last_seq);
            self.set_delivered_seq(origin, last_seq);
        }
    }

    /// Advances the reader past `origin`'s sequence numbers up to `last_seq`. Their entries were deleted from
    /// the log, so they are never delivered.
    pub fn skip_seqs_deleted_from_log(&mut self, origin: Origin, last_seq: u64) {
        if last_seq > self.delivered_vector.get(&origin) {
            self.set_delivered_seq(origin, last_seq);
        }
    }

    fn set_delivered_seq(&mut self, origin: Origin, seq: u64) {
        self.delivered_vector.dots.insert(origin, seq);
    }

    fn add_skipped_range(&mut self, origin: Origin, first: u64, last: u64) {
        if self.skipped_seq_ranges.len() == REMEMBERED_LOG_GAPS_MAX {
            self.skipped_seq_ranges.remove(0);
        }
        self.skipped_seq_ranges.push((origin, first, last));
    }

    /// Removes `dot` from the skipped ranges of sequence numbers, because its entry has arrived. Returns
    /// whether `dot` had been skipped.
    fn remove_from_skipped_ranges(&mut self, dot: Dot) -> bool {
        let contains_dot = |(origin, first, last): &(Origin, u64, u64)| {
            *origin == dot.origin && (*first..=*last).contains(&dot.seq)
        };
        let Some(index) = self.skipped_seq_ranges.iter().position(contains_dot) else { return false };
        let (origin, first, last) = self.skipped_seq_ranges.swap_remove(index);
        if first < dot.seq {
            self.add_skipped_range(origin, first, dot.seq - 1);
        }
        if dot.seq < last {
            self.add_skipped_range(origin, dot.seq + 1, last);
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
    fn delivers_a_late_entry_in_a_gap_once() {
        let mut progress = ChangeFeedReaderProgress::default();
        assert_eq!(progress.decide_delivery(dot(1, 1)), DeliveryDecision::Next);
        assert!(progress.advance_to(dot(1, 6)));
        progress.skip_missing_log_entries(dot(1, 0).origin, 9);
        for (seq, offer) in [
            (4, DeliveryDecision::Next),
            (4, DeliveryDecision::Known),
            (2, DeliveryDecision::Next),
            (9, DeliveryDecision::Next),
        ] {
            assert_eq!(progress.decide_delivery(dot(1, seq)), offer, "{seq}");
        }
        assert_eq!(progress.decide_delivery(dot(1, 6)), DeliveryDecision::Known);
        assert_eq!(progress.decide_delivery(dot(1, 11)), DeliveryDecision::Early);
        assert!(!progress.advance_to(dot(1, 5)));
    }

    #[test]
    fn never_delivers_entries_that_were_skipped_as_lost() {
        let mut progress = ChangeFeedReaderProgress::default();
        progress.skip_seqs_deleted_from_log(dot(1, 0).origin, 9);
        assert_eq!(progress.decide_delivery(dot(1, 5)), DeliveryDecision::Known);
        assert_eq!(progress.decide_delivery(dot(1, 10)), DeliveryDecision::Next);
        assert_eq!(
            ChangeFeedReaderProgress::starting_after(
                progress.delivered_vector().clone(),
                RetiredOrigins::default()
            )
            .decide_delivery(dot(1, 10)),
            DeliveryDecision::Known
        );
    }

    proptest! {
        /// Each entry is delivered exactly once and in order per origin, even if entries arrive out of order
        /// and the reader is restarted from its vector at any point.
        #[test]
        fn delivers_each_entry_once_and_in_order(
            arrivals in Just((0u64..40).collect::<Vec<_>>()).prop_shuffle(),
            replaced in proptest::collection::btree_set(0usize..40, 0..6),
        ) {
            let arrivals: Vec<Dot> =
                arrivals.into_iter().map(|number| dot(1 + (number % 2) as u16, 1 + number / 2)).collect();
            let (mut progress, mut told) = (ChangeFeedReaderProgress::default(), Vec::new());
            for (number, arrival) in arrivals.iter().enumerate() {
                if replaced.contains(&number) {
                    progress = ChangeFeedReaderProgress::starting_after(progress.delivered_vector().clone(), RetiredOrigins::default());
                }
                if progress.decide_delivery(*arrival) == DeliveryDecision::Next {
                    told.push(*arrival);
                }
                // Catch up on the entries that are now contiguous in the log.
                loop {
                    let next = |dot: &&Dot| dot.seq == progress.delivered_vector().get(&dot.origin) + 1;
                    let Some(next) = arrivals[..=number].iter().find(next) else { break };
                    prop_assert!(progress.advance_to(*next));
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
