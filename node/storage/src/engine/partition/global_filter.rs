//! Answers two questions about the global partition without taking its lock or reading the disk: whether a
//! principal has ended any sessions, and whether a policy has changed. Every request asks both.
//!
//! A false positive only costs a read of the record. False negatives cannot occur, because the partition
//! updates the filter before it releases its lock, and therefore before a change is visible.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};

use bytes::Bytes;
use sojourn_model::session::epoch::contains_any_logout;
use sojourn_model::session::{DecodeLimits, Key};

use super::namespace_names::NamespaceNames;

/// The size of the Bloom filter in 64-bit words (1 MiB). With logouts from a million principals since
/// startup, the false positive rate is about 5%.
const BLOOM_FILTER_WORD_COUNT: usize = 1 << 17;

/// The number of revision counters, which let readers check without locking whether a record may have
/// changed. Each record is hashed to one counter, so several records share a counter.
const RECORD_CHANGE_COUNTER_COUNT: usize = 1 << 10;

/// A lock-free summary of the records that store policies and global logouts. A Bloom filter shows whether a
/// record may contain a logout. Counters show whether a record may have changed since the caller last read
/// it.
#[derive(Debug)]
pub struct LogoutAndPolicyChangeFilter {
    /// A Bloom filter of the keys whose records contain a logout, or lack writes that might include one.
    logout_bloom_filter: Vec<AtomicU64>,
    /// Whether all records that were on disk at startup have been added to the filter.
    is_startup_scan_complete: AtomicBool,
    record_change_counters: Vec<AtomicU64>,
    namespaces: NamespaceNames,
}

impl Default for LogoutAndPolicyChangeFilter {
    fn default() -> Self {
        let zeros = |count| std::iter::repeat_with(AtomicU64::default).take(count).collect();
        Self {
            logout_bloom_filter: zeros(BLOOM_FILTER_WORD_COUNT),
            is_startup_scan_complete: AtomicBool::new(false),
            record_change_counters: zeros(RECORD_CHANGE_COUNTER_COUNT),
            namespaces: NamespaceNames::default(),
        }
    }
}

impl LogoutAndPolicyChangeFilter {
    /// Checks the Bloom filter for whether the user whose record is at `key` may have logged out of any
    /// session. If this returns false, the record lists no logouts or does not exist, so it need not be read.
    pub fn may_contain_logout(&self, key: &Key) -> bool {
        let (word, bits) = self.bloom_filter_word_and_bit_mask(key);
        !self.is_complete() || word.load(SeqCst) & bits == bits
    }

    /// Returns a counter that increases whenever the record at `key` changes. It can also increase when other
    /// records change.
    pub fn record_change_counter(&self, key: &Key) -> u64 {
        self.record_change_counters[key_hash(key) % RECORD_CHANGE_COUNTER_COUNT].load(SeqCst)
    }

    /// Unstable. Returns the namespaces that have users or policies, and whether that list is complete.
    #[doc(hidden)]
    pub fn namespaces(&self) -> (BTreeSet<String>, bool) {
        let is_scanned = self.is_complete();
        let (names, has_all) = self.namespaces.snapshot();
        (names, is_scanned && has_all)
    }

    /// Notes a scanned or changed record. It enters the Bloom filter if it contains a logout or cannot be decoded.
    pub(super) fn add_record(&self, key: &Key, state: &Bytes) {
        self.namespaces.add_record(state);
        if !matches!(contains_any_logout(state, &DecodeLimits::default()), Ok(false))
            && !sojourn_model::injected_bug!(FilterMissesLogouts)
        {
            self.add_key(key);
        }
    }

    /// Marks the record at `key` as possibly containing a logout. Call this for a record that is missing some
    /// writes, because one of them may be a logout.
    pub(super) fn add_record_with_missing_writes(&self, key: &Key) {
        self.add_key(key);
        self.mark_record_changed(key);
    }

    pub(super) fn mark_record_changed(&self, key: &Key) {
        self.record_change_counters[key_hash(key) % RECORD_CHANGE_COUNTER_COUNT].fetch_add(1, SeqCst);
    }

    /// Signals that every record may have changed, by incrementing all change counters. This is needed when
    /// the partition drops all of its records.
    pub(super) fn mark_all_records_changed(&self) {
        for revision in &self.record_change_counters {
            revision.fetch_add(1, SeqCst);
        }
    }

    #[inline]
    pub(in crate::engine) fn is_complete(&self) -> bool {
        self.is_startup_scan_complete.load(SeqCst)
    }

    /// Marks the Bloom filter as complete, once every record on disk has been scanned. Until then,
    /// `may_contain_logout` returns true for every key.
    pub(super) fn mark_startup_scan_complete(&self) {
        self.is_startup_scan_complete.store(true, SeqCst);
    }

    fn add_key(&self, key: &Key) {
        let (word, bits) = self.bloom_filter_word_and_bit_mask(key);
        word.fetch_or(bits, SeqCst);
    }

    fn bloom_filter_word_and_bit_mask(&self, key: &Key) -> (&AtomicU64, u64) {
        let bits = key.0[8..11].iter().fold(0, |bits, byte| bits | 1 << (byte % 64));
        (&self.logout_bloom_filter[key_hash(key) % BLOOM_FILTER_WORD_COUNT], bits)
    }
}

/// Returns the low bits of `key`. They already come from a keyed hash, so no further hashing is needed.
fn key_hash(key: &Key) -> usize {
    u128::from_be_bytes(key.0) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u32) -> Key {
        Key::derive_for_cluster_wide_record(&[7; 32], "test", &[&number.to_string()])
    }

    #[test]
    fn rules_out_keys_only_when_complete_and_never_incomplete_records() {
        let filter = LogoutAndPolicyChangeFilter::default();
        (0..1_000).for_each(|number| filter.add_record_with_missing_writes(&key(number)));
        filter.add_record(&key(1_000), &Bytes::from_static(b"malformed"));
        let may_end = || (0..5_000).filter(|number| filter.may_contain_logout(&key(*number)));
        assert_eq!(may_end().count(), 5_000);
        filter.mark_startup_scan_complete();
        assert!(may_end().eq(0..=1_000));
    }

    #[test]
    fn every_change_increments_the_revision() {
        let filter = LogoutAndPolicyChangeFilter::default();
        filter.mark_record_changed(&key(1));
        filter.add_record_with_missing_writes(&key(1));
        filter.mark_all_records_changed();
        assert_eq!((filter.record_change_counter(&key(1)), filter.record_change_counter(&key(2))), (3, 1));
    }
}
