//! The incrementally updated digest of a partition. This module is pure: it uses no clock, randomness or I/O.

use sojourn_model::session::Key;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

/// A hash of all records in a partition, which replicas compare to detect differences. Equal records produce
/// equal digests, regardless of the order of the writes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PartitionDigest {
    /// The wrapping sum of the 128-bit XXH3 hashes of all records. Each hash covers the record's key and
    /// encoded state.
    pub digest: u128,
    /// The number of records in the partition.
    pub records: u64,
}

impl PartitionDigest {
    /// Adds a record that the digest does not include yet.
    pub(super) fn add_record(&mut self, key: &Key, state: &[u8]) {
        self.add_hash(hash_record(key, state));
    }

    /// Removes a record from the digest. `state` must be exactly the state that was added.
    pub(super) fn remove_record(&mut self, key: &Key, state: &[u8]) {
        self.remove_hash(hash_record(key, state));
    }

    /// Adds a record to the digest, given the result of [`hash_record`].
    pub(super) fn add_hash(&mut self, hash: u128) {
        self.digest = self.digest.wrapping_add(hash);
        self.records = self.records.saturating_add(1);
    }

    /// Removes a record from the digest, given the result of [`hash_record`].
    pub(super) fn remove_hash(&mut self, hash: u128) {
        self.digest = self.digest.wrapping_sub(hash);
        self.records = self.records.saturating_sub(1);
    }

    /// Computes the digest of `records` from scratch.
    pub fn from_records<'a>(records: impl IntoIterator<Item = (&'a Key, &'a [u8])>) -> Self {
        let mut digest = Self::default();
        for (key, state) in records {
            digest.add_record(key, state);
        }
        digest
    }
}

/// Hashes a record's key and encoded state. A partition's digest is the sum of these hashes.
pub(super) fn hash_record(key: &Key, state: &[u8]) -> u128 {
    xxh3_128_with_seed(state, xxh3_64(&key.0))
}
