//! Rebuilds a partition's digest incrementally while its records keep changing. This module is pure: it uses
//! no clock, randomness or I/O.

use bytes::Bytes;
use sojourn_model::session::Key;

use crate::engine::digest::PartitionDigest;

/// A partition digest that is being recomputed by scanning the records in key order. So far, it covers the
/// records up to `last_scanned_key`.
///
/// A rebuild is needed after a record is lost on disk. The old digest still includes that record's hash,
/// which cannot be subtracted without the lost state.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::engine) struct DigestRebuild {
    last_scanned_key: Option<Key>,
    digest_so_far: PartitionDigest,
}

impl DigestRebuild {
    /// Returns the highest record key that the digest rebuild has scanned so far, or `None` if it has not
    /// scanned any records yet.
    pub(in crate::engine) fn last_scanned_key(&self) -> Option<Key> {
        self.last_scanned_key
    }

    /// Applies a record's change to the digest that is being rebuilt. Records beyond `last_scanned_key` are
    /// ignored, because the rebuild will read their latest state later.
    pub(in crate::engine) fn apply_record_change(
        &mut self,
        key: &Key,
        old_state: Option<&Bytes>,
        new_state: Option<&Bytes>,
    ) {
        if self.last_scanned_key.is_none_or(|upto| *key > upto) {
            return;
        }
        if let Some(old_state) = old_state {
            self.digest_so_far.remove_record(key, old_state);
        }
        if let Some(new_state) = new_state {
            self.digest_so_far.add_record(key, new_state);
        }
    }

    /// Adds the next page of records to the digest. `end` is the last key that the page covers, or `None` for
    /// the last page. Returns the finished digest after the last page.
    pub(in crate::engine) fn add_page(
        &mut self,
        records: &[(Key, Bytes)],
        end: Option<Key>,
    ) -> Option<PartitionDigest> {
        for (key, state) in records {
            self.digest_so_far.add_record(key, state);
        }
        self.last_scanned_key = end;
        end.is_none().then_some(self.digest_so_far)
    }
}
