//! Rebuilds a partition's digest incrementally while its records keep changing. This module is pure: it uses
//! no clock, randomness or I/O.

use bytes::Bytes;
use sojourn_model::session::Key;

use crate::engine::digest::PartitionDigest;

/// A digest rebuild in progress, which covers the current state of all records up to `last_key`.
///
/// A rebuild is needed after a record is lost on disk. The old digest still includes that record's hash,
/// which cannot be subtracted without the lost state.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::engine) struct Recount {
    upto: Option<Key>,
    digest: PartitionDigest,
}

impl Recount {
    /// Returns the last key that the rebuild covers, or `None` if it has not processed a page yet.
    pub(in crate::engine) fn upto(&self) -> Option<Key> {
        self.upto
    }

    /// Applies a record's change to the partial digest. Records beyond `last_key` are ignored, because the
    /// rebuild will read their latest state later.
    pub(in crate::engine) fn replace(&mut self, key: &Key, held: Option<&Bytes>, state: Option<&Bytes>) {
        if self.upto.is_none_or(|upto| *key > upto) {
            return;
        }
        if let Some(held) = held {
            self.digest.remove(key, held);
        }
        if let Some(state) = state {
            self.digest.add(key, state);
        }
    }

    /// Adds the next page, which contains the records up to `end`, or all remaining records if `end` is
    /// `None`. Returns the finished digest after the last page.
    pub(in crate::engine) fn count(
        &mut self,
        records: &[(Key, Bytes)],
        end: Option<Key>,
    ) -> Option<PartitionDigest> {
        for (key, state) in records {
            self.digest.add(key, state);
        }
        self.upto = end;
        end.is_none().then_some(self.digest)
    }
}
