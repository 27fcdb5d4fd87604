//! Computes the causal tokens for reads, and checks whether a record satisfies a causal token. Both account
//! for writes that records contain ahead of the partition's version vector (see `ahead_of_log`).
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::time::Duration;

use sojourn_model::session::{Key, VersionVector};

use super::PartitionState;

impl PartitionState {
    /// Returns a version vector that covers every write that a reader of this record may have seen. It
    /// includes the writes that the record contains ahead of the log.
    pub(in crate::engine) fn seen_by_reader(
        &mut self,
        key: &Key,
        now: impl FnOnce() -> Duration,
    ) -> VersionVector {
        let mut seen = self.vectors.seen();
        self.ahead_of_log.extend(key, &mut seen, self.vectors.contiguous(), now);
        seen
    }

    /// Returns a version vector that covers every write that any record in the partition may contain.
    pub(in crate::engine) fn seen_in_records(&self, now: Duration) -> VersionVector {
        let mut seen = self.vectors.seen();
        self.ahead_of_log.extend_all(&mut seen, self.vectors.contiguous(), now);
        seen
    }

    /// Returns whether the record at `key` contains all of its writes that `required` covers.
    pub(in crate::engine) fn covers(&self, key: &Key, wanted: &VersionVector, now_ms: u64) -> bool {
        self.vectors.covers(wanted, now_ms)
            || self
                .ahead_of_log
                .lacked(key, wanted)
                .is_some_and(|lacked| self.vectors.covers(&lacked, now_ms))
    }

    /// Records that a peer's state was merged into a record. The first vector covers the writes that the
    /// state definitely contains, and the second those that it may contain.
    pub(in crate::engine) fn merged_ahead(
        &mut self,
        key: Key,
        vectors: (&VersionVector, &VersionVector),
        now: Duration,
    ) {
        self.ahead_of_log.note(key, vectors, self.vectors.contiguous(), now);
    }

    /// Records that the records of a transfer are about to be merged. `seen` covers all writes that they may
    /// contain.
    pub(in crate::engine) fn transfer_arrives(&mut self, seen: &VersionVector, now: Duration) {
        self.ahead_of_log.note_transfer(seen, self.vectors.contiguous(), now);
    }
}
