//! A Bloom filter of record keys. This module is pure: it uses no clock, randomness or I/O.

use sojourn_model::session::Key;
use xxhash_rust::xxh3::xxh3_64;

/// With 8 KiB, 0.1% of all other keys match once the filter has 1,000, and 7% once it has 10,000.
const WORDS: usize = (1 << u16::BITS) / u64::BITS as usize;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct KeyFilter(Box<[u64; WORDS]>);

impl KeyFilter {
    pub(super) fn new() -> Self {
        Self(Box::new([0; WORDS]))
    }

    pub(super) fn insert(&mut self, key: &Key) {
        bits_of(key).into_iter().for_each(|(word, mask)| self.0[word] |= mask);
    }

    pub(super) fn may_contain(&self, key: &Key) -> bool {
        bits_of(key).into_iter().all(|(word, mask)| self.0[word] & mask != 0)
    }
}

/// The keys of one partition share their first bits, so they are hashed again.
fn bits_of(key: &Key) -> [(usize, u64); 2] {
    let hash = xxh3_64(&key.0);
    [hash as u16, (hash >> u16::BITS) as u16].map(|bit| (usize::from(bit / 64), 1 << (bit % 64)))
}
