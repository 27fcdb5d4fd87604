//! An index that maps a partition's log entries to the blocks that contain them. This module is pure: it uses
//! no clock, randomness or I/O.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use sojourn_model::session::{Dot, Origin};

/// Consecutive entries of one origin that are stored in the same block, in sequence order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::engine) struct Run {
    pub(in crate::engine) first: u64,
    pub(in crate::engine) last: u64,
    pub(in crate::engine) block: u64,
}

/// The maximum number of entries in an `IndexSpan`, chosen so that a span occupies 64 bytes.
const SPAN_ENTRIES: usize = 23;

/// The block numbers of consecutive entries of one origin.
///
/// The log contains millions of entries, and two entries of a partition rarely share a block. To save memory,
/// each entry stores only a 16-bit offset from `base_block`.
#[derive(Debug)]
struct Span {
    first: u64,
    block: u64,
    /// The number of entries in the span, which is at least 1.
    count: u8,
    /// Whether the span's first entry was appended after the entry with the preceding sequence number.
    is_in_order: bool,
    /// Each entry's block number minus `base_block`. The offsets never decrease.
    distances: [u16; SPAN_ENTRIES],
}

impl Span {
    fn last(&self) -> u64 {
        self.first + u64::from(self.count - 1)
    }

    /// Returns the sequence number and block number of each entry.
    fn entries(&self) -> impl Iterator<Item = (u64, u64)> {
        let blocks = self.distances.iter().map(|distance| self.block + u64::from(*distance));
        (self.first..=self.last()).zip(blocks)
    }

    /// Appends an entry to the span. Returns false if the entry needs a new span.
    fn push(&mut self, seq: u64, block: u64) -> bool {
        let count = usize::from(self.count);
        let distance = block.checked_sub(self.block).and_then(|distance| u16::try_from(distance).ok());
        let follows = count < SPAN_ENTRIES && self.last() + 1 == seq;
        let Some(distance) = distance.filter(|it| follows && *it >= self.distances[count - 1]) else {
            return false;
        };
        self.distances[count] = distance;
        self.count += 1;
        true
    }

    /// Drops the entries in blocks before `block`. Returns false if the span is now empty.
    fn keep_from(&mut self, block: u64) -> bool {
        let gone = self.entries().take_while(|(_, held_in)| *held_in < block).count();
        self.distances.copy_within(gone.., 0);
        self.first = self.first.saturating_add(gone as u64);
        self.count -= gone as u8;
        self.count > 0
    }
}

/// Maps the dots of a partition's log entries to block numbers. Each origin's spans are sorted and disjoint.
#[derive(Debug, Default)]
pub(in crate::engine) struct Index {
    spans: BTreeMap<Origin, VecDeque<Span>>,
}

impl Index {
    /// Records that the entry `dot` is in `block`. If the entry is already indexed, its first block is kept.
    pub(in crate::engine) fn add(&mut self, dot: Dot, block: u64) {
        let spans = self.spans.entry(dot.origin).or_default();
        let is_before = |span: &Span| span.first <= dot.seq;
        // Fast path: an entry almost always follows the newest one.
        let at =
            if spans.back().is_none_or(is_before) { spans.len() } else { spans.partition_point(is_before) };
        let before = at.checked_sub(1).and_then(|before| spans.get_mut(before));
        let is_in_order = before.as_ref().is_some_and(|before| before.last() == dot.seq.wrapping_sub(1));
        if !before.is_some_and(|before| dot.seq <= before.last() || before.push(dot.seq, block)) {
            spans.insert(
                at,
                Span { first: dot.seq, block, count: 1, is_in_order, distances: [0; SPAN_ENTRIES] },
            );
        }
    }

    /// Prefetches the span that the next entry of `origin` will update into the CPU cache.
    pub(in crate::engine) fn prefetch(&self, origin: &Origin) {
        if let Some(newest) = self.spans.get(origin).and_then(VecDeque::back) {
            prefetch_index::prefetch_index(std::slice::from_ref(newest), 0);
        }
    }

    /// Returns the runs of `origin`'s entries whose sequence numbers are `seq` or higher.
    fn runs(&self, origin: &Origin, seq: u64) -> impl Iterator<Item = Run> {
        let spans =
            self.spans.get(origin).map(|spans| spans.range(spans.partition_point(|it| it.last() < seq)..));
        let entries = spans.into_iter().flatten().flat_map(|span| {
            span.entries().map(|(seq, block)| (seq, block, span.is_in_order || seq > span.first))
        });
        let mut entries = entries.skip_while(move |(held, ..)| *held < seq).peekable();
        std::iter::from_fn(move || {
            let (first, block, _) = entries.next()?;
            let mut last = first;
            while entries.next_if(|next| *next == (last + 1, block, true)).is_some() {
                last += 1;
            }
            Some(Run { first, last, block })
        })
    }

    /// Returns the first run of `origin`'s entries whose sequence numbers are `seq` or higher.
    pub(in crate::engine) fn from(&self, origin: &Origin, seq: u64) -> Option<Run> {
        self.runs(origin, seq).next()
    }

    /// Returns the origins that have entries in the log.
    pub(in crate::engine) fn origins(&self) -> impl Iterator<Item = Origin> {
        self.spans.keys().copied()
    }

    /// Returns the numbers of all blocks that contain indexed entries, newest first.
    pub(in crate::engine) fn newest_blocks(&self) -> impl Iterator<Item = u64> + use<> {
        let entries = self.spans.values().flatten().flat_map(Span::entries);
        entries.map(|(_, block)| block).collect::<BTreeSet<u64>>().into_iter().rev()
    }

    /// Drops the entries in blocks before `block`, after the log has been truncated.
    pub(in crate::engine) fn forget_before(&mut self, block: u64) {
        self.spans.retain(|_, spans| {
            spans.retain_mut(|span| span.keep_from(block));
            spans.shrink_to_fit();
            !spans.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use sojourn_model::session::ReplicaId;

    use super::*;

    const ORIGIN: Origin = Origin { replica: ReplicaId(1), incarnation: 1 };

    fn add(index: &mut Index, seq: u64, block: u64) {
        index.add(Dot { origin: ORIGIN, seq }, block);
    }

    #[test]
    fn runs_stop_at_a_hole_and_go_on_once_it_is_filled() {
        let mut index = Index::default();
        for (seq, block) in [(1, 1), (2, 1), (5, 1), (3, 2)] {
            add(&mut index, seq, block);
        }
        assert_eq!(index.from(&ORIGIN, 4).map(|run| run.first), Some(5));
        add(&mut index, 4, 3);
        let blocks: Vec<_> = index.runs(&ORIGIN, 2).map(|run| (run.first, run.last, run.block)).collect();
        assert_eq!(blocks, [(2, 2, 1), (3, 3, 2), (4, 4, 3), (5, 5, 1)]);
    }

    #[test]
    fn dropped_blocks_leave_a_hole_at_the_start() {
        let mut index = Index::default();
        for seq in 1..=6 {
            add(&mut index, seq, seq / 3);
        }
        index.forget_before(1);
        let from = |seq| index.from(&ORIGIN, seq).map(|run| (run.first, run.last));
        assert_eq!((from(1), from(4), from(7)), (Some((3, 5)), Some((4, 5)), None));
    }

    proptest! {
        #[test]
        fn each_entry_is_found_in_the_block_that_it_came_in_first(
            steps in prop::collection::vec((
                prop::option::weighted(0.05, 1..300_u64),
                prop_oneof![30 => 0..3_u64, 1 => 65_500..65_600_u64],
                prop::option::weighted(0.02, 0..40_u64),
            ), 0..200),
        ) {
            let (mut index, mut model, mut seq, mut block) = (Index::default(), BTreeMap::new(), 0, 0);
            for (jump, later, kept) in steps {
                (seq, block) = (jump.unwrap_or(seq + 1), block + later);
                add(&mut index, seq, block);
                model.entry(seq).or_insert(block);
                if let Some(oldest) = kept.map(|kept| block.saturating_sub(kept)) {
                    index.forget_before(oldest);
                    model.retain(|_, block| *block >= oldest);
                }
            }
            let found = index.runs(&ORIGIN, 0).flat_map(|run| (run.first..=run.last).map(move |seq| (seq, run.block)));
            prop_assert_eq!(found.collect::<Vec<_>>(), Vec::from_iter(model));
        }
    }
}
