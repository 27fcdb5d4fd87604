//! Quarantines and restores records that were lost on disk, and tracks the resulting digest rebuild. This
//! module is pure: it uses no clock, randomness or I/O.

use std::time::Duration;

use bytes::Bytes;
use crdts::CvRDT;
use sojourn_model::session::epoch::includes_all_writes;
use sojourn_model::session::{Key, VersionVector};

use super::PartitionState;
use super::cold_records::ColdRecords;
use super::deltas::ChangedRecordParts;
use super::digest_rebuild::DigestRebuild;

impl PartitionState {
    /// Removes an uncached record that is corrupt on disk, and marks it as lost until a peer's copy replaces
    /// it. Also starts rebuilding the partition's digest.
    pub(super) fn quarantine_corrupt_record(&mut self, key: Key) {
        self.digest.records = self.digest.records.saturating_sub(1);
        // What the record has added to the summary is unknown, so the next sweep takes a new census.
        self.cold_records = ColdRecords::default();
        // The lost state's hash is unknown and cannot be subtracted, so the digest must be rebuilt.
        self.digest_rebuild = Some(DigestRebuild::default());
        self.incomplete_record_keys.insert(key);
        self.logout_and_policy_change_filter
            .iter()
            .for_each(|filter| filter.add_record_with_missing_writes(&key));
        self.writes_needed_for_repair_by_key.insert(key, self.received_dots.highest_received_seqs());
        self.writes_received_ahead_of_log.mark_record_lost(&key);
        self.update_cache_slot(key, false, |_| None);
    }

    /// Marks a record as needing repair, because the peer that is copying the partition to this node has no
    /// complete copy of it.
    ///
    /// The record counts as repaired only when a copy arrives that includes every write in `vector`, and
    /// every write that this partition has received so far.
    pub(in crate::engine) fn mark_record_missing_from_transfer(&mut self, key: Key, vector: &VersionVector) {
        let seen = self.received_dots.highest_received_seqs();
        self.writes_needed_for_repair_by_key.entry(key).or_insert(seen).merge(vector.clone());
        self.incomplete_record_keys.insert(key);
        self.logout_and_policy_change_filter
            .iter()
            .for_each(|filter| filter.add_record_with_missing_writes(&key));
        self.mark_metadata_changed();
    }

    /// Marks a record as complete, so that it is no longer fetched from peers. Call this when a peer's
    /// complete copy contains nothing new.
    ///
    /// Does nothing if the record is waiting for repair, for example after disk corruption.
    pub(in crate::engine) fn mark_record_as_needing_no_repair(&mut self, key: &Key) {
        if !self.writes_needed_for_repair_by_key.contains_key(key) && self.incomplete_record_keys.remove(key)
        {
            self.mark_metadata_changed();
        }
    }

    /// Returns whether a peer's copy of the record at `key` may be merged. `covered` is the version vector of
    /// the writes that the copy is guaranteed to contain.
    ///
    /// Any copy is accepted, unless the local record was lost, for example to disk corruption. A lost record
    /// is repaired only by a copy with all the writes that it may have had. Peers would never resend a
    /// missing write, because this node's version vector already includes it. Accepting such a copy marks the
    /// record as repaired.
    pub(in crate::engine) fn try_accept_peer_copy_of_record(
        &mut self,
        key: &Key,
        covered: Option<&VersionVector>,
        now: Duration,
    ) -> bool {
        if !self.writes_needed_for_repair_by_key.contains_key(key) {
            return true;
        }
        if !covered.is_some_and(|covered| self.are_lost_writes_covered_by(key, covered, now)) {
            return false;
        }
        self.writes_needed_for_repair_by_key.remove(key);
        true
    }

    /// Returns whether a copy with the version vector `vector` is recent enough to replace the lost record at
    /// `key`. Returns `false` if that record was not lost.
    ///
    /// The copy must have every write that the lost record may have had, since any of them could be a
    /// revocation. This includes writes whose log entries have not arrived yet.
    pub(in crate::engine) fn are_lost_writes_covered_by(
        &mut self,
        key: &Key,
        vector: &VersionVector,
        now: Duration,
    ) -> bool {
        let Some(mut lost) = self.writes_needed_for_repair_by_key.get(key).cloned() else { return false };
        self.writes_received_ahead_of_log.extend_version_vector_for_record(
            key,
            &mut lost,
            self.received_dots.gap_free_version_vector(),
            || now,
        );
        self.received_dots.merge_retired_origins_into_one_entry(&mut lost, false);
        includes_all_writes(vector, &lost)
    }

    /// Stops waiting for a peer to send a replacement for a record that was lost on disk. Call this if the
    /// session has expired or was deleted, because no peer will then send it.
    pub(in crate::engine) fn abandon_repair(&mut self, key: Key) {
        if self.incomplete_record_keys.contains(&key) && !sojourn_model::injected_bug!(OverIsWaitedFor) {
            self.replace_record(key, None, None, false, ChangedRecordParts::WholeRecord);
        }
    }

    /// Returns the progress of recomputing the partition's digest (a hash of all its records), or `None` if
    /// the digest is up to date.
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
