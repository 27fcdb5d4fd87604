//! PURE. Computes a partition's digest again while its records change.

use bytes::Bytes;
use sojourn_model::session::Key;

use crate::engine::digest::PartitionDigest;

/// The digest of the records up to a key, in their current state.
///
/// Needed after the disk has lost a record: its hash is still in the old digest, and can only be
/// subtracted by whoever knows the lost state.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::engine) struct Recount {
    upto: Option<Key>,
    digest: PartitionDigest,
}

impl Recount {
    /// The last key that is counted.
    pub(in crate::engine) fn upto(&self) -> Option<Key> {
        self.upto
    }

    /// Takes a change of a record into account. A record that is not yet counted is counted later,
    /// as it is then.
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

    /// Counts the next records: all up to `end`, or all that are left. Returns the digest once all
    /// records are counted.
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
