//! Computes the causal tokens for reads, and checks whether a record satisfies a causal token. Both account
//! for writes that records contain ahead of the partition's version vector (see `ahead_of_log`).
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::time::Duration;

use sojourn_model::session::{Key, VersionVector};

use super::PartitionState;

impl PartitionState {
    /// Returns a version vector that covers every write that a reader of the record at `key` may have seen.
    /// This includes writes whose log entries have not arrived yet, if the record was copied from a peer that
    /// had them.
    pub(in crate::engine) fn causal_token_vector_for_record(
        &mut self,
        key: &Key,
        now: impl FnOnce() -> Duration,
    ) -> VersionVector {
        let mut seen = self.received_dots.highest_received_seqs();
        self.writes_received_ahead_of_log.extend_version_vector_for_record(
            key,
            &mut seen,
            self.received_dots.gap_free_version_vector(),
            now,
        );
        seen
    }

    /// Returns a version vector that covers every write that any record in the partition may contain.
    pub(in crate::engine) fn writes_visible_in_partition(&self, now: Duration) -> VersionVector {
        let mut seen = self.received_dots.highest_received_seqs();
        self.writes_received_ahead_of_log.merge_all_into_version_vector(
            &mut seen,
            self.received_dots.gap_free_version_vector(),
            now,
        );
        seen
    }

    /// Returns whether the record at `key` is at least as new as the version vector `required`, meaning that
    /// it contains every write to that record that the vector covers.
    pub(in crate::engine) fn is_record_up_to_date(
        &self,
        key: &Key,
        required: &VersionVector,
        now_ms: u64,
    ) -> bool {
        self.received_dots.has_received_all_writes_in(required, now_ms)
            || self
                .writes_received_ahead_of_log
                .writes_possibly_missing_from_record(key, required)
                .is_some_and(|unconfirmed| {
                    self.received_dots.has_received_all_writes_in(&unconfirmed, now_ms)
                })
    }

    /// Remembers which writes this node received by copying the record at `key` from a peer. Causal tokens
    /// must include those writes, although their log entries have not arrived yet.
    ///
    /// `vectors` is a pair: the writes that the copy definitely contains, and the writes that it may contain.
    pub(in crate::engine) fn track_writes_copied_from_peer(
        &mut self,
        key: Key,
        vectors: (&VersionVector, &VersionVector),
        now: Duration,
    ) {
        self.writes_received_ahead_of_log.track_writes_copied_from_peer(
            key,
            vectors,
            self.received_dots.gap_free_version_vector(),
            now,
        );
    }

    /// Records that a transfer has changed the record at `key`, which may now contain `possible_writes`.
    pub(in crate::engine) fn track_writes_in_transferred_record(
        &mut self,
        key: Key,
        possible_writes: &VersionVector,
        now: Duration,
    ) {
        self.writes_received_ahead_of_log.track_writes_in_transferred_record(
            key,
            possible_writes,
            self.received_dots.gap_free_version_vector(),
            now,
        );
    }

    /// Stops tracking the records whose log entries have arrived, which makes room for those of a transfer.
    pub(in crate::engine) fn prune_writes_ahead_of_log(&mut self, now: Duration) {
        self.writes_received_ahead_of_log
            .prune_arrived_and_timed_out_entries(self.received_dots.gap_free_version_vector(), now);
    }
}
