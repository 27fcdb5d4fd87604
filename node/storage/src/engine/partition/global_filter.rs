//! PURE. What each call asks about the global partition, answered without its lock and without the disk: whether the
//! principal has ended sessions, and whether the policy has changed.
//!
//! Both answers may be a wrong yes, which costs a read of the record. Neither is ever a wrong no: the partition notes a
//! change here before it gives up its lock, so before anybody is told of that change.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};

use bytes::Bytes;
use sojourn_model::session::epoch::ends_any;
use sojourn_model::session::{DecodeLimits, Key};

/// 1 MiB. Once a million principals have ended sessions since the start, one record in twenty is read in vain.
const FILTER_WORDS: usize = 1 << 17;

/// Records share so many counters of changes.
const REVISIONS: usize = 1 << 10;

/// See the module.
#[derive(Debug)]
pub struct GlobalFilter {
    /// A Bloom filter of the records that end sessions, or of which something is missing.
    ending: Vec<AtomicU64>,
    /// All records that were on the disk at the start have been looked at.
    is_complete: AtomicBool,
    revisions: Vec<AtomicU64>,
}

impl Default for GlobalFilter {
    fn default() -> Self {
        let zeros = |count| std::iter::repeat_with(AtomicU64::default).take(count).collect();
        Self { ending: zeros(FILTER_WORDS), is_complete: AtomicBool::new(false), revisions: zeros(REVISIONS) }
    }
}

impl GlobalFilter {
    /// False if there is no such record, or it ends no session.
    pub fn may_end_sessions(&self, key: &Key) -> bool {
        let (word, bits) = self.bits(key);
        !self.is_complete.load(SeqCst) || word.load(SeqCst) & bits == bits
    }

    /// A number that grows with each change of the record.
    pub fn revision(&self, key: &Key) -> u64 {
        self.revisions[hash(key) % REVISIONS].load(SeqCst)
    }

    /// A record is found in the store, or has changed.
    pub(super) fn add(&self, key: &Key, state: &Bytes) {
        if !matches!(ends_any(state, &DecodeLimits::default()), Ok(false))
            && !sojourn_model::injected_bug!(FilterMissesLogouts)
        {
            self.add_key(key);
        }
    }

    /// Something of a record is missing, which may be a logout.
    pub(super) fn add_missing(&self, key: &Key) {
        self.add_key(key);
        self.changed(key);
    }

    pub(super) fn changed(&self, key: &Key) {
        self.revisions[hash(key) % REVISIONS].fetch_add(1, SeqCst);
    }

    /// The partition forgets all records.
    pub(super) fn all_changed(&self) {
        for revision in &self.revisions {
            revision.fetch_add(1, SeqCst);
        }
    }

    /// Each record has been added.
    pub(super) fn complete(&self) {
        self.is_complete.store(true, SeqCst);
    }

    fn add_key(&self, key: &Key) {
        let (word, bits) = self.bits(key);
        word.fetch_or(bits, SeqCst);
    }

    fn bits(&self, key: &Key) -> (&AtomicU64, u64) {
        let bits = key.0[8..11].iter().fold(0, |bits, byte| bits | 1 << (byte % 64));
        (&self.ending[hash(key) % FILTER_WORDS], bits)
    }
}

/// The end of a key is a part of a keyed hash.
fn hash(key: &Key) -> usize {
    u128::from_be_bytes(key.0) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u32) -> Key {
        Key::global(&[7; 32], "test", &[&number.to_string()])
    }

    #[test]
    fn no_record_is_ruled_out_before_all_were_seen_and_never_one_in_doubt() {
        let filter = GlobalFilter::default();
        (0..1_000).for_each(|number| filter.add_missing(&key(number)));
        filter.add(&key(1_000), &Bytes::from_static(b"malformed"));
        let may_end = || (0..5_000).filter(|number| filter.may_end_sessions(&key(*number)));
        assert_eq!(may_end().count(), 5_000);
        filter.complete();
        assert!(may_end().eq(0..=1_000));
    }

    #[test]
    fn each_change_of_a_record_gives_another_revision() {
        let filter = GlobalFilter::default();
        filter.changed(&key(1));
        filter.add_missing(&key(1));
        filter.all_changed();
        assert_eq!((filter.revision(&key(1)), filter.revision(&key(2))), (3, 1));
    }
}
