//! PURE. Which writes a reader of the records may have seen, and whether a record has those that a
//! causal token names. Records may hold writes ahead of the partition's version vector (see
//! `ahead_of_log`).

use std::time::Duration;

use sojourn_model::session::{Key, VersionVector};

use super::PartitionState;

impl PartitionState {
    /// The highest writes that a reader of this record may have seen: those that the partition has
    /// received, and those that the record holds ahead of them.
    pub(in crate::engine) fn seen_by_reader(
        &mut self,
        key: &Key,
        now: impl FnOnce() -> Duration,
    ) -> VersionVector {
        let mut seen = self.vectors.seen();
        self.ahead_of_log.extend(key, &mut seen, self.vectors.contiguous(), now);
        seen
    }

    /// The highest writes that may be in any of the records.
    pub(in crate::engine) fn seen_in_records(&self, now: Duration) -> VersionVector {
        let mut seen = self.vectors.seen();
        self.ahead_of_log.extend_all(&mut seen, self.vectors.contiguous(), now);
        seen
    }

    /// True if a record has all its writes that `wanted` names.
    pub(in crate::engine) fn covers(&self, key: &Key, wanted: &VersionVector, now_ms: u64) -> bool {
        self.vectors.covers(wanted, now_ms)
            || self
                .ahead_of_log
                .lacked(key, wanted)
                .is_some_and(|lacked| self.vectors.covers(&lacked, now_ms))
    }

    /// Notes that a record was merged with a peer's state. `vectors` are the writes that are in
    /// that state for certain, and the highest that may be in it.
    pub(in crate::engine) fn merged_ahead(
        &mut self,
        key: Key,
        vectors: (&VersionVector, &VersionVector),
        now: Duration,
    ) {
        self.ahead_of_log.note(key, vectors, self.vectors.contiguous(), now);
    }

    /// Notes that records of a transfer are about to be merged. `seen` names the highest writes
    /// that may be in them.
    pub(in crate::engine) fn transfer_arrives(&mut self, seen: &VersionVector, now: Duration) {
        self.ahead_of_log.note_transfer(seen, self.vectors.contiguous(), now);
    }
}
