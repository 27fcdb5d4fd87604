//! Quarantines and restores records that were lost on disk, and tracks the resulting digest rebuild. This
//! module is pure: it uses no clock, randomness or I/O.

use std::time::Duration;

use bytes::Bytes;
use crdts::CvRDT;
use sojourn_model::session::epoch::covers;
use sojourn_model::session::{Key, VersionVector};

use super::PartitionState;
use super::deltas::ChangeScope;
use super::digest_rebuild::DigestRebuild;

impl PartitionState {
    /// Removes an uncached record that is corrupt on disk, marks it as lost, and starts a digest rebuild.
    pub(super) fn quarantine(&mut self, key: Key) {
        self.digest.records = self.digest.records.saturating_sub(1);
        // The lost state's hash is unknown and cannot be subtracted, so the digest must be rebuilt.
        self.digest_rebuild = Some(DigestRebuild::default());
        self.partial_keys.insert(key);
        self.global_filter.iter().for_each(|filter| filter.add_incomplete_record(&key));
        self.lost_records.insert(key, self.vectors.highest_received());
        self.ahead_of_log.mark_record_lost(&key);
        self.deltas.mark_corrupt(key);
        self.update_slot(key, |_| None);
    }

    /// Marks a record as lost because the sender of a transfer did not have its full state. A copy can
    /// restore the record only if it also covers `vector`.
    pub(in crate::engine) fn mark_missing(&mut self, key: Key, vector: &VersionVector) {
        let seen = self.vectors.highest_received();
        self.lost_records.entry(key).or_insert(seen).merge(vector.clone());
        self.partial_keys.insert(key);
        self.global_filter.iter().for_each(|filter| filter.add_incomplete_record(&key));
        self.mark_metadata_changed();
    }

    /// Clears a record's partial mark after merging a full state changed nothing. A lost record stays
    /// partial.
    pub(in crate::engine) fn mark_complete(&mut self, key: &Key) {
        if !self.lost_records.contains_key(key) && self.partial_keys.remove(key) {
            self.mark_metadata_changed();
        }
    }

    /// Returns whether a peer's state, which contains all writes in `covered`, may restore the record. If so,
    /// the record is no longer marked as lost.
    ///
    /// A lost record can be restored only by a peer that has all the lost writes. This node's version vector
    /// already includes those writes, so no peer would resend them.
    pub(in crate::engine) fn try_accept_restore(
        &mut self,
        key: &Key,
        covered: Option<&VersionVector>,
        now: Duration,
    ) -> bool {
        if !self.lost_records.contains_key(key) {
            return true;
        }
        if !covered.is_some_and(|covered| self.are_lost_writes_covered(key, covered, now)) {
            return false;
        }
        self.lost_records.remove(key);
        true
    }

    /// Returns whether the record is lost and `vector` covers all writes that were lost with it. That
    /// includes writes whose log entries are still awaited, because one of them may have ended the session.
    pub(in crate::engine) fn are_lost_writes_covered(
        &mut self,
        key: &Key,
        vector: &VersionVector,
        now: Duration,
    ) -> bool {
        let Some(mut lost) = self.lost_records.get(key).cloned() else { return false };
        self.ahead_of_log.add_writes_for_record(key, &mut lost, self.vectors.contiguous(), || now);
        self.vectors.normalize(&mut lost, false);
        covers(vector, &lost)
    }

    /// Stops waiting for a copy of a lost record. The session has ended, so no peer will send its full state.
    pub(in crate::engine) fn abandon_repair(&mut self, key: Key) {
        if self.partial_keys.contains(&key) && !sojourn_model::injected_bug!(OverIsWaitedFor) {
            self.replace_record(key, None, None, false, ChangeScope::WholeRecord);
        }
    }

    /// Returns the progress of the digest rebuild, or `None` if no rebuild is needed.
    pub(in crate::engine) fn digest_rebuild(&self) -> Option<&DigestRebuild> {
        self.digest_rebuild.as_ref()
    }

    /// Adds the page of records that follows `after` to the digest rebuild. Ignores the page if the rebuild
    /// has restarted in the meantime.
    pub(in crate::engine) fn advance_digest_rebuild(
        &mut self,
        after: Option<Key>,
        records: &[(Key, Bytes)],
        end: Option<Key>,
    ) {
        let Some(recount) = self.digest_rebuild.as_mut().filter(|recount| recount.last_key() == after) else {
            return;
        };
        if let Some(digest) = recount.add_page(records, end) {
            // The rebuilt digest already includes the unhashed records. Clear their flags, so that they are
            // not added twice.
            self.digest();
            // Keep the record count. It was always correct, and it includes lost records that have not been
            // detected yet.
            self.digest.digest = digest.digest;
            self.digest_rebuild = None;
            self.metadata_changed = true;
        }
    }
}
