//! An index that maps a partition's log entries to the blocks that contain them. This module is pure: it uses
//! no clock, randomness or I/O.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use sojourn_model::session::{Dot, Origin};

/// A run of log entries that come from one origin (node incarnation), have consecutive sequence numbers, and
/// are stored in order in the same log block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::engine) struct ConsecutiveLogEntries {
    pub(in crate::engine) first_seq: u64,
    pub(in crate::engine) last_seq: u64,
    pub(in crate::engine) block_number: u64,
}

/// The maximum number of entries in an `LogIndexSegment`, chosen so that a span occupies 64 bytes.
const LOG_ENTRIES_PER_INDEX_ITEM_MAX: usize = 23;

/// Maps a range of consecutive log entries from one writer to the log blocks that contain them.
///
/// The log has millions of entries, and two entries of a partition rarely share a block. To save memory, each
/// entry's block number is stored as a 16-bit offset from `first_entry_block_number`.
#[derive(Debug)]
struct LogIndexSegment {
    first_seq: u64,
    first_entry_block_number: u64,
    /// The number of consecutive log entries that this piece of the index covers. It is at least 1.
    entry_count: u8,
    /// Whether the entry with sequence number `first_seq - 1` was already in the log when entry `first_seq`
    /// was appended.
    was_first_entry_logged_in_order: bool,
    /// Each entry's block number minus `first_entry_block_number`. The offsets never decrease.
    block_offsets: [u16; LOG_ENTRIES_PER_INDEX_ITEM_MAX],
}

impl LogIndexSegment {
    fn last_seq(&self) -> u64 {
        self.first_seq + u64::from(self.entry_count - 1)
    }

    /// Returns the sequence number and block number of each entry.
    fn seqs_and_block_numbers(&self) -> impl Iterator<Item = (u64, u64)> {
        let blocks =
            self.block_offsets.iter().map(|distance| self.first_entry_block_number + u64::from(*distance));
        (self.first_seq..=self.last_seq()).zip(blocks)
    }

    /// Records that the log entry with sequence number `seq` is in log block `block`. Returns false if this
    /// part of the index is full, or if `seq` does not directly follow its last entry. Also returns false if
    /// `block` precedes the last entry's block, or is too far from the first block for a 16-bit offset.
    fn try_append_log_entry(&mut self, seq: u64, block: u64) -> bool {
        let count = usize::from(self.entry_count);
        let distance = block
            .checked_sub(self.first_entry_block_number)
            .and_then(|distance| u16::try_from(distance).ok());
        let follows = count < LOG_ENTRIES_PER_INDEX_ITEM_MAX && self.last_seq() + 1 == seq;
        let Some(distance) = distance.filter(|it| follows && *it >= self.block_offsets[count - 1]) else {
            return false;
        };
        self.block_offsets[count] = distance;
        self.entry_count += 1;
        true
    }

    /// Removes the index entries that point to log blocks numbered below `block`. Returns false if no entries
    /// remain.
    fn drop_entries_before_block(&mut self, block: u64) -> bool {
        let dropped_count =
            self.seqs_and_block_numbers().take_while(|(_, entry_block)| *entry_block < block).count();
        self.block_offsets.copy_within(dropped_count.., 0);
        self.first_seq = self.first_seq.saturating_add(dropped_count as u64);
        self.entry_count -= dropped_count as u8;
        self.entry_count > 0
    }
}

/// Maps the IDs of a partition's log entries to the numbers of the log blocks that contain them. For each
/// origin (node incarnation), the spans are sorted by sequence number and do not overlap.
#[derive(Debug, Default)]
pub(in crate::engine) struct LogIndex {
    spans_by_origin: BTreeMap<Origin, VecDeque<LogIndexSegment>>,
}

impl LogIndex {
    /// Records that the entry with the write ID `dot` is in the given log block. Does nothing if the entry is
    /// already indexed.
    pub(in crate::engine) fn add_entry(&mut self, dot: Dot, block_number: u64) {
        let spans = self.spans_by_origin.entry(dot.origin).or_default();
        let is_before = |span: &LogIndexSegment| span.first_seq <= dot.seq;
        // Fast path: an entry almost always follows the newest one.
        let at =
            if spans.back().is_none_or(is_before) { spans.len() } else { spans.partition_point(is_before) };
        let previous_span = at.checked_sub(1).and_then(|previous_span| spans.get_mut(previous_span));
        let was_first_entry_logged_in_order = previous_span
            .as_ref()
            .is_some_and(|previous_span| previous_span.last_seq() == dot.seq.wrapping_sub(1));
        if !previous_span.is_some_and(|previous_span| {
            dot.seq <= previous_span.last_seq() || previous_span.try_append_log_entry(dot.seq, block_number)
        }) {
            spans.insert(
                at,
                LogIndexSegment {
                    first_seq: dot.seq,
                    first_entry_block_number: block_number,
                    entry_count: 1,
                    was_first_entry_logged_in_order,
                    block_offsets: [0; LOG_ENTRIES_PER_INDEX_ITEM_MAX],
                },
            );
        }
    }

    /// Prefetches the part of the log index that the next entry from `origin` (a node incarnation) will
    /// update into the CPU cache.
    pub(in crate::engine) fn prefetch_tail_into_cpu_cache(&self, origin: &Origin) {
        if let Some(newest) = self.spans_by_origin.get(origin).and_then(VecDeque::back) {
            prefetch_index::prefetch_index(std::slice::from_ref(newest), 0);
        }
    }

    /// Returns the log entries written by `origin`, starting at sequence number `seq`. Consecutive entries in
    /// the same log block are returned as one range.
    fn entry_runs_from_seq(&self, origin: &Origin, seq: u64) -> impl Iterator<Item = ConsecutiveLogEntries> {
        let spans = self
            .spans_by_origin
            .get(origin)
            .map(|spans| spans.range(spans.partition_point(|it| it.last_seq() < seq)..));
        let entries = spans.into_iter().flatten().flat_map(|span| {
            span.seqs_and_block_numbers().map(|(seq, block_number)| {
                (seq, block_number, span.was_first_entry_logged_in_order || seq > span.first_seq)
            })
        });
        let mut entries = entries.skip_while(move |(entry_seq, ..)| *entry_seq < seq).peekable();
        std::iter::from_fn(move || {
            let (first_seq, block_number, _) = entries.next()?;
            let mut last_seq = first_seq;
            while entries.next_if(|next| *next == (last_seq + 1, block_number, true)).is_some() {
                last_seq += 1;
            }
            Some(ConsecutiveLogEntries { first_seq, last_seq, block_number })
        })
    }

    /// Returns the first run of entries from `origin` that starts at sequence number `seq` or later. A run's
    /// entries have consecutive sequence numbers and are in the same log block.
    pub(in crate::engine) fn next_consecutive_entries(
        &self,
        origin: &Origin,
        seq: u64,
    ) -> Option<ConsecutiveLogEntries> {
        self.entry_runs_from_seq(origin, seq).next()
    }

    /// Returns the origins (node incarnations) that have entries in the log.
    pub(in crate::engine) fn origins(&self) -> impl Iterator<Item = Origin> {
        self.spans_by_origin.keys().copied()
    }

    /// Returns the numbers of all blocks that contain indexed entries, newest first.
    pub(in crate::engine) fn block_numbers_newest_first(&self) -> impl Iterator<Item = u64> + use<> {
        let entries =
            self.spans_by_origin.values().flatten().flat_map(LogIndexSegment::seqs_and_block_numbers);
        entries.map(|(_, block)| block).collect::<BTreeSet<u64>>().into_iter().rev()
    }

    /// Drops the index entries whose block number is lower than `block`. Call this after the log has been
    /// truncated.
    pub(in crate::engine) fn remove_entries_before_block(&mut self, block: u64) {
        self.spans_by_origin.retain(|_, spans| {
            spans.retain_mut(|span| span.drop_entries_before_block(block));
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

    fn add(index: &mut LogIndex, seq: u64, block: u64) {
        index.add_entry(Dot { origin: ORIGIN, seq }, block);
    }

    #[test]
    fn runs_skip_a_gap_until_it_is_filled() {
        let mut index = LogIndex::default();
        for (seq, block) in [(1, 1), (2, 1), (5, 1), (3, 2)] {
            add(&mut index, seq, block);
        }
        assert_eq!(index.next_consecutive_entries(&ORIGIN, 4).map(|run| run.first_seq), Some(5));
        add(&mut index, 4, 3);
        let blocks: Vec<_> = index
            .entry_runs_from_seq(&ORIGIN, 2)
            .map(|run| (run.first_seq, run.last_seq, run.block_number))
            .collect();
        assert_eq!(blocks, [(2, 2, 1), (3, 3, 2), (4, 4, 3), (5, 5, 1)]);
    }

    #[test]
    fn truncation_removes_the_oldest_entries() {
        let mut index = LogIndex::default();
        for seq in 1..=6 {
            add(&mut index, seq, seq / 3);
        }
        index.remove_entries_before_block(1);
        let from =
            |seq| index.next_consecutive_entries(&ORIGIN, seq).map(|run| (run.first_seq, run.last_seq));
        assert_eq!((from(1), from(4), from(7)), (Some((3, 5)), Some((4, 5)), None));
    }

    proptest! {
        #[test]
        fn entry_maps_to_the_first_block_it_was_added_in(
            steps in prop::collection::vec((
                prop::option::weighted(0.05, 1..300_u64),
                prop_oneof![30 => 0..3_u64, 1 => 65_500..65_600_u64],
                prop::option::weighted(0.02, 0..40_u64),
            ), 0..200),
        ) {
            let (mut index, mut model, mut seq, mut block) = (LogIndex::default(), BTreeMap::new(), 0, 0);
            for (jump, later, kept) in steps {
                (seq, block) = (jump.unwrap_or(seq + 1), block + later);
                add(&mut index, seq, block);
                model.entry(seq).or_insert(block);
                if let Some(oldest) = kept.map(|kept| block.saturating_sub(kept)) {
                    index.remove_entries_before_block(oldest);
                    model.retain(|_, block| *block >= oldest);
                }
            }
            let found = index.entry_runs_from_seq(&ORIGIN, 0).flat_map(|run| (run.first_seq..=run.last_seq).map(move |seq| (seq, run.block_number)));
            prop_assert_eq!(found.collect::<Vec<_>>(), Vec::from_iter(model));
        }
    }
}
