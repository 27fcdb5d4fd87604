//! Tracks which log entries a partition has received from each origin.
//!
//! The contiguous prefix is the version vector that peers see. An out-of-order entry is tracked separately
//! until the gap before it is filled. Entries can therefore be reordered, duplicated or missing. If the only
//! node that had a gap's entries is lost, the gap is skipped once all peers confirm that they cannot fill it.
//!
//! This module is pure: it uses no clock, randomness or I/O.

mod retire;

use std::collections::BTreeMap;

use sojourn_model::session::{Dot, Origin, RetiredOrigins, VersionVector};

use super::ranges::DotRanges;
use crate::engine::codec::{ByteReader, MalformedDataError, put_number, put_origin, put_version_vector};

/// The maximum number of sequence number ranges that a partition uses to track log entries that arrived out
/// of order. At the limit, further out-of-order entries are dropped, and gossip delivers them later.
const OUT_OF_ORDER_RANGES_MAX: usize = 65_536;

/// The maximum number of invalid log entries whose IDs (dots) are remembered per partition. At the limit, the
/// lowest ID is forgotten.
const REJECTED_DOTS_MAX: usize = 1_024;

/// The maximum number of skipped sequence number ranges that a partition remembers. A range is skipped when
/// no replica has its log entries.
const TRACKED_LOST_WRITE_RANGES_MAX: usize = 1_024;

/// How long this node reports an invalid log entry as missing, in milliseconds, so that a peer with an intact
/// copy resends it. The time is limited because an entry that is corrupt on every node would otherwise be
/// requested forever.
const REJECTED_ENTRY_RESEND_WINDOW_MS: u64 = 20_000;

/// The outcome of adding a write's ID (its dot) to the set of received writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::engine) enum AddDotOutcome {
    /// The write had not been received before, and was added.
    Added,
    /// The write had already been received.
    Duplicate,
    /// The write was not added, because too many entries that arrived out of order are already being tracked.
    TooManyOutOfOrderEntries,
}

/// The IDs (dots) of the writes that a partition has received. It also tracks entries that arrived out of
/// order, were invalid, or were skipped because no replica had them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::engine) struct ReceivedDots {
    gap_free_version_vector: VersionVector,
    /// The IDs of the writes that arrived out of order, while an earlier write from the same node incarnation
    /// was still missing.
    out_of_order_dots: DotRanges,
    /// The IDs of the writes that were skipped because no replica has their log entries. `gap_free_version_vector`
    /// counts them as received.
    permanently_lost_dots: DotRanges,
    /// Maps the ID of each write whose log entry was invalid to the time of its rejection, in milliseconds
    /// since the Unix epoch. These writes still count as received, so that they leave no gap in the version
    /// vector. The times are not persisted, and are 0 after loading from disk.
    rejected_at_ms_by_dot: BTreeMap<Dot, u64>,
    /// The past node incarnations that are no longer tracked individually, because every replica has all of
    /// their writes.
    retired_origins: RetiredOrigins,
    /// The last sequence number received from each past node incarnation (origin) that was recently pruned
    /// from the version vector. It shows which of that incarnation's writes this node has.
    last_seqs_of_retired_origins: VersionVector,
}

impl ReceivedDots {
    /// Returns the version vector of the log entries that were received without gaps. An entry does not leave
    /// a gap if it was invalid, or if it was skipped because no replica had it.
    pub(in crate::engine) fn gap_free_version_vector(&self) -> &VersionVector {
        &self.gap_free_version_vector
    }

    /// Returns the version vector to send to peers. It equals [`Self::gap_free_version_vector`], except that it
    /// stops before entries that were recently rejected as invalid, so that peers resend them.
    pub(in crate::engine) fn version_vector_for_peers(&self, now_ms: u64) -> VersionVector {
        let mut advertised = self.gap_free_version_vector.clone();
        for dot in self.recently_rejected_dots(now_ms) {
            if dot.seq <= 1 {
                advertised.dots.remove(&dot.origin);
            } else if advertised.get(&dot.origin) >= dot.seq {
                advertised.dots.insert(dot.origin, dot.seq - 1);
            }
        }
        advertised
    }

    /// Returns whether this node has received all writes in `required`. A write that recently arrived as an
    /// invalid log entry counts as missing, because a peer may still send an intact copy.
    pub(super) fn has_received_all_writes_in(&self, required: &VersionVector, now_ms: u64) -> bool {
        self.count_missing_per_origin(&self.gap_free_version_vector, required).next().is_none()
            && self.recently_rejected_dots(now_ms).all(|dot| dot.seq > required.get(&dot.origin))
    }

    /// Returns whether no write of the dot's origin, up to that dot, is still expected.
    pub(in crate::engine) fn has_applied_all_up_to(&self, dot: Dot, now_ms: u64) -> bool {
        // An import brings all of a record's writes from the other cluster together.
        dot.origin.is_from_another_cluster()
            || self.retired_origins.contains(dot.origin)
            || dot.seq <= self.gap_free_version_vector.get(&dot.origin)
                && self.recently_rejected_dots(now_ms).all(|it| it.origin != dot.origin || it.seq > dot.seq)
    }

    /// Returns how many of the writes in the version vector `required` this partition lacks. If one write is
    /// missing or was recently rejected, all later writes from the same writer count as missing too.
    pub(in crate::engine) fn count_missing_entries(
        &self,
        required: &VersionVector,
        now_ms: impl FnOnce() -> u64,
    ) -> u64 {
        let advertised =
            (!self.rejected_at_ms_by_dot.is_empty()).then(|| self.version_vector_for_peers(now_ms()));
        self.count_missing_per_origin(advertised.as_ref().unwrap_or(&self.gap_free_version_vector), required)
            .fold(0, u64::saturating_add)
    }

    /// Yields how many log entries `received` lacks compared with `required`, as one count per node
    /// incarnation. Skips incarnations that lack none, and past incarnations whose writes every replica
    /// already has.
    fn count_missing_per_origin(
        &self,
        received: &VersionVector,
        required: &VersionVector,
    ) -> impl Iterator<Item = u64> {
        let behind = required.dots.iter().filter(|(origin, seq)| received.get(origin) < **seq);
        behind
            .filter(|(origin, _)| !self.retired_origins.contains(**origin))
            .map(|(origin, seq)| seq - received.get(origin))
    }

    /// Returns the IDs of the log entries that were rejected as invalid within the last
    /// `REJECTED_ENTRY_RESEND_WINDOW_MS`. A peer may still resend a valid copy of these entries. Omits an
    /// entry if an earlier entry from the same writer is missing.
    fn recently_rejected_dots(&self, now_ms: u64) -> impl Iterator<Item = &Dot> {
        let recent = self
            .rejected_at_ms_by_dot
            .iter()
            .filter(move |(_, since_ms)| now_ms < **since_ms + REJECTED_ENTRY_RESEND_WINDOW_MS);
        recent.map(|(dot, _)| dot).filter(|dot| dot.seq <= self.gap_free_version_vector.get(&dot.origin))
    }

    /// Returns the highest sequence number received from each writing node (origin), even if lower ones are
    /// missing. A client that reads from this replica may see any of these writes, so its causal token must
    /// include them.
    pub(in crate::engine) fn highest_received_seqs(&self) -> VersionVector {
        let mut seen = self.gap_free_version_vector.clone();
        seen.dots.extend(self.out_of_order_dots.highest_seq_per_origin());
        seen
    }

    /// Returns whether the write `dot` was received and applied. That excludes invalid entries, and entries
    /// that were skipped because no replica had them.
    pub(in crate::engine) fn contains(&self, dot: Dot) -> bool {
        self.is_received_or_no_longer_expected(dot)
            && !self.rejected_at_ms_by_dot.contains_key(&dot)
            && !self.permanently_lost_dots.contains(dot)
    }

    /// Returns whether this node no longer waits for the write with the ID `dot`. That is the case if:
    ///
    /// - the write has arrived, even if it was invalid;
    /// - it was skipped because no replica had it; or
    /// - it comes from an old node incarnation that the version vector no longer tracks.
    fn is_received_or_no_longer_expected(&self, dot: Dot) -> bool {
        dot.seq <= self.gap_free_version_vector.get(&dot.origin)
            || self.out_of_order_dots.contains(dot)
            || self.retired_origins.contains(dot.origin)
    }

    /// Returns whether any log entry is marked as received although it was never applied. That happens when
    /// an entry is invalid, or when no replica has it.
    pub(in crate::engine) fn has_rejected_or_skipped_entries(&self) -> bool {
        !self.rejected_at_ms_by_dot.is_empty() || self.permanently_lost_dots.range_count() > 0
    }

    /// Finds the first log entry from the writer `origin`, at or after `seq`, that this node has received and
    /// applied. Returns the entry's sequence number.
    pub(in crate::engine) fn next_received_seq(&self, origin: Origin, mut seq: u64) -> Option<u64> {
        loop {
            if seq > self.gap_free_version_vector.get(&origin) {
                seq = self.out_of_order_dots.first_seq_at_or_after(origin, seq)?;
            }
            let dot = Dot { origin, seq };
            seq = match self.permanently_lost_dots.end_of_range_containing(dot) {
                Some(last) => last.checked_add(1)?,
                None if self.rejected_at_ms_by_dot.contains_key(&dot) => seq.checked_add(1)?,
                None => return Some(seq),
            };
        }
    }

    /// Returns the first gap in the writes received from each origin (a node incarnation that accepts
    /// writes). Each item is `(origin, first missing sequence number, last missing sequence number)`.
    pub(in crate::engine) fn first_gap_per_origin(&self) -> impl Iterator<Item = (Origin, u64, u64)> {
        self.out_of_order_dots
            .lowest_range_per_origin()
            .map(|(origin, first, _)| (origin, self.gap_free_version_vector.get(&origin) + 1, first - 1))
    }

    /// Returns whether [`Self::add`] can accept the write ID `dot`. Returns `false` if its sequence number is
    /// 0, or if it is out of order and `OUT_OF_ORDER_RANGES_MAX` is already reached.
    pub(in crate::engine) fn can_track_dot(&self, dot: Dot) -> bool {
        dot.seq > 0
            && (self.out_of_order_dots.range_count() < OUT_OF_ORDER_RANGES_MAX
                || dot.seq <= self.gap_free_version_vector.get(&dot.origin).saturating_add(1))
    }

    pub(in crate::engine) fn add(&mut self, dot: Dot) -> AddDotOutcome {
        // A rejected or skipped dot already counts toward the vector, but its entry is new to this replica.
        if self.rejected_at_ms_by_dot.remove(&dot).is_some() || self.permanently_lost_dots.remove(dot) {
            return AddDotOutcome::Added;
        }
        if self.is_received_or_no_longer_expected(dot) {
            return AddDotOutcome::Duplicate;
        }
        if !self.can_track_dot(dot) {
            return AddDotOutcome::TooManyOutOfOrderEntries;
        }
        if dot.seq == self.gap_free_version_vector.get(&dot.origin) + 1
            || sojourn_model::injected_bug!(VectorSkipsHoles)
        {
            self.gap_free_version_vector.dots.insert(dot.origin, dot.seq);
        } else {
            self.out_of_order_dots.add(dot);
        }
        self.extend_contiguous_vector(dot.origin);
        AddDotOutcome::Added
    }

    /// Marks the log entry of the write `dot` as invalid. The write still counts as received, so that it
    /// leaves no gap in the version vector.
    pub(in crate::engine) fn mark_rejected(&mut self, dot: Dot, now_ms: u64) {
        if self.add(dot) == AddDotOutcome::Added {
            self.rejected_at_ms_by_dot.insert(dot, now_ms);
        }
        if self.rejected_at_ms_by_dot.len() > REJECTED_DOTS_MAX {
            self.rejected_at_ms_by_dot.pop_first();
        }
    }

    /// Advances the version vector past a range of missing entries that no peer has. Those entries are still
    /// accepted if they arrive later. Returns false if `gap` is not exactly the first missing range of its
    /// origin.
    pub(in crate::engine) fn skip_lost_log_entries(&mut self, gap: (Origin, u64, u64)) -> bool {
        if !self.first_gap_per_origin().any(|open| open == gap) {
            return false;
        }
        let (origin, first, last) = gap;
        self.permanently_lost_dots.add_range(origin, first, last);
        if self.permanently_lost_dots.range_count() > TRACKED_LOST_WRITE_RANGES_MAX {
            self.permanently_lost_dots.remove_lowest_range();
        }
        self.gap_free_version_vector.dots.insert(origin, last);
        self.extend_contiguous_vector(origin);
        true
    }

    /// Restarts the timers that limit how long this node asks peers to resend the log entries that it
    /// rejected as invalid. Call this at startup, because the timers are not persisted.
    pub(in crate::engine) fn reset_rejection_timestamps(&mut self, now_ms: u64) {
        self.rejected_at_ms_by_dot.values_mut().for_each(|since_ms| *since_ms = now_ms);
    }

    /// Marks all writes in `other` as received. Call this after a peer has finished copying the partition's
    /// records to this node.
    pub(in crate::engine) fn mark_transferred_writes_received(&mut self, other: &VersionVector) {
        self.rejected_at_ms_by_dot.retain(|dot, _| dot.seq > other.get(&dot.origin));
        for (origin, seq) in &other.dots {
            // The count of retired entries is derived from the floors, which `retire` receives separately.
            if *origin == Origin::RETIRED || self.retired_origins.contains(*origin) {
                continue;
            }
            self.permanently_lost_dots.remove_seqs_up_to(*origin, *seq);
            if *seq > self.gap_free_version_vector.get(origin) {
                self.gap_free_version_vector.dots.insert(*origin, *seq);
                self.extend_contiguous_vector(*origin);
            }
        }
    }

    /// Advances the version vector's counter for one writer (`origin`) up to the next missing sequence
    /// number. This absorbs the entries that had arrived out of order.
    fn extend_contiguous_vector(&mut self, origin: Origin) {
        let old_end = self.gap_free_version_vector.get(&origin);
        let new_end = self.out_of_order_dots.extend_contiguous_prefix(origin, old_end);
        if new_end > old_end {
            self.gap_free_version_vector.dots.insert(origin, new_end);
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_version_vector(out, &self.gap_free_version_vector);
        self.out_of_order_dots.encode(out);
        self.permanently_lost_dots.encode(out);
        put_number(out, self.rejected_at_ms_by_dot.len() as u64);
        for dot in self.rejected_at_ms_by_dot.keys() {
            put_origin(out, dot.origin);
            put_number(out, dot.seq);
        }
    }

    pub(super) fn decode(reader: &mut ByteReader) -> Result<Self, MalformedDataError> {
        let mut vectors = Self { gap_free_version_vector: reader.read_version_vector()?, ..Self::default() };
        (vectors.out_of_order_dots, vectors.permanently_lost_dots) =
            (DotRanges::decode(reader)?, DotRanges::decode(reader)?);
        for _ in 0..reader.read_varint()? {
            vectors
                .rejected_at_ms_by_dot
                .insert(Dot { origin: reader.read_origin()?, seq: reader.read_varint()? }, 0);
        }
        Ok(vectors)
    }
}

#[cfg(test)]
mod tests;
