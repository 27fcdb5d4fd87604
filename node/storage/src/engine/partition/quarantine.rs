//! Quarantines and restores records that were lost on disk, and tracks the resulting digest rebuild. This
//! module is pure: it uses no clock, randomness or I/O.

use std::time::Duration;

use bytes::Bytes;
use crdts::CvRDT;
use sojourn_model::session::epoch::covers;
use sojourn_model::session::{Key, VersionVector};

use super::PartitionState;
use super::deltas::ChangedRecordParts;
use super::digest_rebuild::DigestRebuild;

impl PartitionState {
    /// Removes an uncached record that is corrupt on disk, and marks it as lost until a peer's copy replaces
    /// it. Also starts rebuilding the partition's digest.
    pub(super) fn quarantine_corrupt_record(&mut self, key: Key) {
        self.digest.records = self.digest.records.saturating_sub(1);
        // The lost state's hash is unknown and cannot be subtracted, so the digest must be rebuilt.
        self.digest_rebuild = Some(DigestRebuild::default());
        self.partial_record_keys.insert(key);
        self.global_partition_filter.iter().for_each(|filter| filter.add_incomplete_record(&key));
        self.lost_writes_by_key.insert(key, self.received_dots.highest_received_seqs());
        self.writes_awaiting_log_entries.mark_record_lost(&key);
        self.delta_tracker.mark_record_corrupt(key);
        self.update_cache_slot(key, |_| None);
    }

    /// Marks a record as lost and in need of repair. Call this when a peer copies the partition to this node,
    /// but has no complete copy of that record. A replacement must contain all writes in `vector`, and all
    /// writes that this partition has received.
    pub(in crate::engine) fn mark_record_missing_from_transfer(&mut self, key: Key, vector: &VersionVector) {
        let seen = self.received_dots.highest_received_seqs();
        self.lost_writes_by_key.entry(key).or_insert(seen).merge(vector.clone());
        self.partial_record_keys.insert(key);
        self.global_partition_filter.iter().for_each(|filter| filter.add_incomplete_record(&key));
        self.mark_metadata_changed();
    }

    /// Removes a record from the set of records that must be fetched from a peer. Call this when a peer's
    /// complete copy turned out to add nothing to the local one. Does nothing if the local copy was lost.
    pub(in crate::engine) fn mark_record_complete(&mut self, key: &Key) {
        if !self.lost_writes_by_key.contains_key(key) && self.partial_record_keys.remove(key) {
            self.mark_metadata_changed();
        }
    }

    /// Returns whether a peer's copy of the record at `key` may be merged. `covered` is the version vector of
    /// the writes that the copy is guaranteed to contain.
    ///
    /// The copy is always accepted, unless the local record was lost. In that case, the copy must contain
    /// every lost write, and the record then stops counting as lost. A write that the copy lacks would never
    /// be resent, because this node's version vector already includes it.
    pub(in crate::engine) fn try_accept_peer_state(
        &mut self,
        key: &Key,
        covered: Option<&VersionVector>,
        now: Duration,
    ) -> bool {
        if !self.lost_writes_by_key.contains_key(key) {
            return true;
        }
        if !covered.is_some_and(|covered| self.vector_covers_lost_writes(key, covered, now)) {
            return false;
        }
        self.lost_writes_by_key.remove(key);
        true
    }

    /// Returns whether `vector` covers every write that the lost local copy of a record may have contained.
    /// Returns `false` if the record at `key` was not lost.
    ///
    /// Writes whose log entries have not arrived yet count too, because one of them may have revoked the
    /// session.
    pub(in crate::engine) fn vector_covers_lost_writes(
        &mut self,
        key: &Key,
        vector: &VersionVector,
        now: Duration,
    ) -> bool {
        let Some(mut lost) = self.lost_writes_by_key.get(key).cloned() else { return false };
        self.writes_awaiting_log_entries.add_record_writes_to_vector(
            key,
            &mut lost,
            self.received_dots.contiguous_vector(),
            || now,
        );
        self.received_dots.merge_retired_origins_into_one_entry(&mut lost, false);
        covers(vector, &lost)
    }

    /// Stops waiting for a peer's copy of a lost record. Call this if the session has expired or was deleted,
    /// because no peer will then send its full state.
    pub(in crate::engine) fn abandon_repair(&mut self, key: Key) {
        if self.partial_record_keys.contains(&key) && !sojourn_model::injected_bug!(OverIsWaitedFor) {
            self.replace_record(key, None, None, false, ChangedRecordParts::WholeRecord);
        }
    }

    /// Returns the progress of the digest rebuild, or `None` if no rebuild is needed.
    pub(in crate::engine) fn digest_rebuild(&self) -> Option<&DigestRebuild> {
        self.digest_rebuild.as_ref()
    }

    /// Adds a page of records to the digest that is being rebuilt. The page covers the keys in `(after,
    /// end]`, and is ignored if the rebuild has restarted since the page was requested.
    pub(in crate::engine) fn advance_digest_rebuild(
        &mut self,
        after: Option<Key>,
        records: &[(Key, Bytes)],
        end: Option<Key>,
    ) {
        let Some(rebuild) =
            self.digest_rebuild.as_mut().filter(|rebuild| rebuild.last_scanned_key() == after)
        else {
            return;
        };
        if let Some(digest) = rebuild.add_page(records, end) {
            // The rebuilt digest already includes the unhashed records. Clear their flags, so that they are
            // not added twice.
            self.digest();
            // Keep the record count. It was always correct, and it includes lost records that have not been
            // detected yet.
            self.digest.digest = digest.digest;
            self.digest_rebuild = None;
            self.is_metadata_dirty = true;
        }
    }
}
