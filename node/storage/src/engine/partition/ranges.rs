//! Sets of dots, stored as ranges of sequence numbers per origin. This module is pure: it uses no clock,
//! randomness or I/O.

use std::collections::BTreeMap;

use sojourn_model::session::{Dot, Origin};

use crate::engine::codec::{ByteReader, MalformedDataError, put_number, put_origin};

/// A set of write IDs (dots), stored as inclusive ranges of sequence numbers for each origin (node
/// incarnation). Adjacent ranges are always merged.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct DotRanges {
    /// The write IDs in this set, grouped by the node incarnation that accepted the write. Each inner map
    /// holds inclusive ranges of sequence numbers, as `first -> last`.
    ranges_by_origin: BTreeMap<Origin, BTreeMap<u64, u64>>,
    range_count: usize,
}

impl DotRanges {
    pub(super) fn range_count(&self) -> usize {
        self.range_count
    }

    pub(super) fn contains(&self, dot: Dot) -> bool {
        self.end_of_range_containing(dot).is_some()
    }

    /// Returns the last sequence number of the range that contains the write ID `dot`, or `None` if `dot` is
    /// not in the set.
    pub(super) fn end_of_range_containing(&self, dot: Dot) -> Option<u64> {
        self.range_containing(dot).map(|(_, last)| last)
    }

    fn range_containing(&self, dot: Dot) -> Option<(u64, u64)> {
        let (first, last) = self.ranges_by_origin.get(&dot.origin)?.range(..=dot.seq).next_back()?;
        (dot.seq <= *last).then_some((*first, *last))
    }

    /// Returns the lowest range of sequence numbers for each writing node (origin), as `(origin, first,
    /// last)`.
    pub(super) fn lowest_range_per_origin(&self) -> impl Iterator<Item = (Origin, u64, u64)> {
        self.ranges_by_origin.iter().filter_map(|(origin, ranges)| {
            ranges.first_key_value().map(|(first, last)| (*origin, *first, *last))
        })
    }

    /// Returns the highest sequence number in the set for each origin (node incarnation).
    pub(super) fn highest_seq_per_origin(&self) -> impl Iterator<Item = (Origin, u64)> {
        self.ranges_by_origin
            .iter()
            .filter_map(|(origin, ranges)| ranges.last_key_value().map(|(_, last)| (*origin, *last)))
    }

    /// Returns the lowest sequence number of `origin` in the set that is at least `seq`.
    pub(super) fn first_seq_at_or_after(&self, origin: Origin, seq: u64) -> Option<u64> {
        if self.contains(Dot { origin, seq }) {
            return Some(seq);
        }
        self.ranges_by_origin.get(&origin)?.range(seq..).next().map(|(first, _)| *first)
    }

    pub(super) fn add(&mut self, dot: Dot) {
        self.add_range(dot.origin, dot.seq, dot.seq);
    }

    /// Adds the sequence numbers `first..=last` for `origin`, and joins them with adjacent ranges. None of
    /// them may be present already.
    pub(super) fn add_range(&mut self, origin: Origin, mut first: u64, mut last: u64) {
        let ranges = self.ranges_by_origin.entry(origin).or_default();
        if let Some((before, end)) = ranges.range(..first).next_back().map(|(first, last)| (*first, *last))
            && end + 1 == first
        {
            ranges.remove(&before);
            self.range_count -= 1;
            first = before;
        }
        if let Some(end) = last.checked_add(1).and_then(|next| ranges.remove(&next)) {
            self.range_count -= 1;
            last = end;
        }
        ranges.insert(first, last);
        self.range_count += 1;
    }

    /// Removes `dot`, and returns whether it was in the set.
    pub(super) fn remove(&mut self, dot: Dot) -> bool {
        let Some((first, last)) = self.range_containing(dot) else { return false };
        self.remove_range(dot.origin, first);
        if first < dot.seq {
            self.add_range(dot.origin, first, dot.seq - 1);
        }
        if dot.seq < last {
            self.add_range(dot.origin, dot.seq + 1, last);
        }
        true
    }

    fn remove_range(&mut self, origin: Origin, first: u64) {
        let Some(ranges) = self.ranges_by_origin.get_mut(&origin) else { return };
        if ranges.remove(&first).is_some() {
            self.range_count -= 1;
        }
        if ranges.is_empty() {
            self.ranges_by_origin.remove(&origin);
        }
    }

    /// Given that all of `origin`'s sequence numbers up to `prefix_end` are present, returns how far the
    /// ranges in this set continue that sequence without a gap. Removes the ranges that it consumes.
    pub(super) fn extend_contiguous_prefix(&mut self, origin: Origin, mut prefix_end: u64) -> u64 {
        while let Some((first, last)) = self.ranges_by_origin.get(&origin).and_then(BTreeMap::first_key_value)
        {
            let first = *first;
            let last = *last;
            if first > prefix_end.saturating_add(1) {
                break;
            }
            prefix_end = prefix_end.max(last);
            self.remove_range(origin, first);
        }
        prefix_end
    }

    /// Removes one range from the set: the one with the lowest sequence numbers, from the origin that sorts
    /// first.
    pub(super) fn remove_lowest_range(&mut self) {
        let lowest = self.lowest_range_per_origin().next();
        if let Some((origin, first, _)) = lowest {
            self.remove_range(origin, first);
        }
    }

    /// Removes all sequence numbers of `origin` up to and including `seq`.
    pub(super) fn remove_seqs_up_to(&mut self, origin: Origin, seq: u64) {
        while let Some((first, last)) = self.ranges_by_origin.get(&origin).and_then(BTreeMap::first_key_value)
        {
            let first = *first;
            let last = *last;
            if first > seq {
                break;
            }
            self.remove_range(origin, first);
            if last > seq {
                self.add_range(origin, seq + 1, last);
            }
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_number(out, self.range_count as u64);
        for (origin, ranges) in &self.ranges_by_origin {
            for (first, last) in ranges {
                put_origin(out, *origin);
                put_number(out, *first);
                put_number(out, *last);
            }
        }
    }

    pub(super) fn decode(reader: &mut ByteReader) -> Result<Self, MalformedDataError> {
        let mut ranges = Self::default();
        for _ in 0..reader.read_varint()? {
            let origin = reader.read_origin()?;
            let first = reader.read_varint()?;
            let last = reader.read_varint()?;
            ranges.ranges_by_origin.entry(origin).or_default().insert(first, last);
            ranges.range_count += 1;
        }
        Ok(ranges)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use bytes::Bytes;
    use proptest::prelude::*;
    use sojourn_model::session::ReplicaId;

    use super::*;

    fn dot(seq: u64) -> Dot {
        Dot { origin: Origin { replica: ReplicaId(1), incarnation: 1 }, seq }
    }

    proptest! {
        #[test]
        fn matches_btree_set(steps in proptest::collection::vec((1u64..30, any::<bool>()), 0..80), upto in 0u64..31) {
            let (mut ranges, mut set) = (DotRanges::default(), BTreeSet::new());
            for (seq, is_added) in steps {
                match is_added {
                    true if set.insert(seq) => ranges.add(dot(seq)),
                    true => {}
                    false => prop_assert_eq!(ranges.remove(dot(seq)), set.remove(&seq)),
                }
            }
            for seq in 0..32 {
                prop_assert_eq!(ranges.contains(dot(seq)), set.contains(&seq));
                prop_assert_eq!(ranges.first_seq_at_or_after(dot(0).origin, seq), set.range(seq..).next().copied());
            }
            prop_assert_eq!(ranges.highest_seq_per_origin().next().map(|(_, last)| last), set.last().copied());
            prop_assert_eq!(ranges.lowest_range_per_origin().next().map(|(_, first, _)| first), set.first().copied());
            let starts = set.iter().filter(|seq| !set.contains(&(*seq - 1))).count();
            prop_assert_eq!(ranges.range_count(), starts);
            let mut bytes = Vec::new();
            ranges.encode(&mut bytes);
            let decoded = DotRanges::decode(&mut ByteReader::new(Bytes::from(bytes)));
            prop_assert_eq!(decoded.as_ref(), Ok(&ranges));
            ranges.remove_seqs_up_to(dot(0).origin, upto);
            for seq in 0..32 {
                prop_assert_eq!(ranges.contains(dot(seq)), seq > upto && set.contains(&seq));
            }
        }
    }

    #[test]
    fn absorbs_only_ranges_that_continue_the_prefix() {
        let mut ranges = DotRanges::default();
        [3, 4, 6].into_iter().for_each(|seq| ranges.add(dot(seq)));
        assert_eq!(ranges.extend_contiguous_prefix(dot(0).origin, 1), 1);
        assert_eq!(ranges.extend_contiguous_prefix(dot(0).origin, 2), 4);
        assert!(ranges.contains(dot(6)) && ranges.range_count() == 1);
        assert_eq!(ranges.extend_contiguous_prefix(dot(0).origin, 9), 9);
        ranges.add(dot(12));
        ranges.remove_lowest_range();
        assert_eq!(ranges, DotRanges::default());
    }
}
