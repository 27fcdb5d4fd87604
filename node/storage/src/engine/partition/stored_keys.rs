//! A Bloom filter of the keys in the store, which uses about ten bits per key.
//!
//! Most cache misses are for new sessions and principals, and the filter lets those lookups skip the disk.
//! This module is pure: it uses no clock, randomness or I/O.

use sojourn_model::session::Key;

/// The size of a filter block in 64-bit words. All bits of a key are in one block, so a lookup accesses
/// memory only once per layer.
const WORDS: usize = 8;
/// The average number of keys per block at which a layer is full.
const BLOCK_KEYS: usize = 48;
const BITS_A_KEY: u32 = 7;
/// The factor by which each layer is larger than the previous one.
const GROWTH: usize = 4;

/// A Bloom filter of a partition's stored keys. A removed key stays in the filter until the next rebuild.
#[derive(Debug)]
pub(super) struct StoredKeys {
    /// The filter that answers lookups. It is `None` until the records that were on disk at startup have been
    /// scanned.
    known: Option<Filter>,
    /// The filter that is being rebuilt. It also receives the keys that are added during the rebuild.
    counted: Option<Filter>,
}

/// A Bloom filter that grows by adding a larger layer whenever the last one is full.
#[derive(Debug, Default)]
struct Filter(Vec<Layer>);

#[derive(Debug)]
struct Layer {
    blocks: Vec<[u64; WORDS]>,
    keys: usize,
}

impl StoredKeys {
    /// Creates the filter for a partition that has `records` records. Unless the partition is empty, the
    /// filter rules out no keys before its first rebuild.
    pub(super) fn new(records: u64) -> Self {
        Self { known: (records == 0).then(Filter::default), counted: None }
    }

    /// Returns whether the store may contain `key`. If this returns false, it definitely does not.
    pub(super) fn may_have(&self, key: &Key) -> bool {
        self.known.as_ref().is_none_or(|known| known.has(key))
    }

    /// Adds the key of a newly created record.
    pub(super) fn add(&mut self, key: &Key) {
        self.known.iter_mut().chain(&mut self.counted).for_each(|filter| filter.add(key));
    }

    /// Starts rebuilding the filter, sized for about `records` keys.
    pub(super) fn begin_count(&mut self, records: u64) {
        let blocks = usize::try_from(records).unwrap_or_default() / BLOCK_KEYS + 1;
        self.counted = Some(Filter(vec![Layer::new(blocks + blocks / GROWTH)]));
    }

    /// Adds scanned keys to the filter that is being rebuilt.
    pub(super) fn count<'a>(&mut self, keys: impl Iterator<Item = &'a Key>) {
        if let Some(counted) = &mut self.counted {
            keys.for_each(|key| counted.add(key));
        }
    }

    /// Replaces the active filter with the rebuilt one. All keys must have been scanned.
    pub(super) fn end_count(&mut self) {
        self.known = self.counted.take().or(self.known.take());
    }
}

impl Filter {
    fn has(&self, key: &Key) -> bool {
        self.0.iter().any(|layer| layer.has(key))
    }

    fn add(&mut self, key: &Key) {
        if self.has(key) {
            return;
        }
        let is_full = self.0.last().is_none_or(|last| last.keys >= last.blocks.len() * BLOCK_KEYS);
        if is_full {
            let blocks = self.0.last().map_or(1, |last| last.blocks.len() * GROWTH);
            self.0.push(Layer::new(blocks));
        }
        if let Some(last) = self.0.last_mut() {
            last.add(key);
        }
    }
}

impl Layer {
    fn new(blocks: usize) -> Self {
        Self { blocks: vec![[0; WORDS]; blocks], keys: 0 }
    }

    fn has(&self, key: &Key) -> bool {
        let (block, mut bits) = self.place(key);
        self.blocks.get(block).is_some_and(|block| bits.all(|(word, bit)| block[word] & bit != 0))
    }

    fn add(&mut self, key: &Key) {
        let (block, bits) = self.place(key);
        if let Some(block) = self.blocks.get_mut(block) {
            bits.for_each(|(word, bit)| block[word] |= bit);
            self.keys += 1;
        }
    }

    /// Returns the block index for `key`, and the word index and mask of each of its bits. Apart from its
    /// partition prefix, a key is already a keyed hash, so it is not hashed again.
    fn place(&self, key: &Key) -> (usize, impl Iterator<Item = (usize, u64)> + use<>) {
        let hash = u128::from_be_bytes(key.0);
        let (upper, lower) = ((hash >> 64) as u32 as usize, hash as u64);
        let bits = (0..BITS_A_KEY).map(move |number| {
            let bit = (lower >> (9 * number)) as usize % (64 * WORDS);
            (bit / 64, 1 << (bit % 64))
        });
        (upper % self.blocks.len().max(1), bits)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key(number: u64) -> Key {
        Key(xxhash_rust::xxh3::xxh3_128(&number.to_be_bytes()).to_be_bytes())
    }

    proptest! {
        #[test]
        fn no_stored_key_is_denied(before in 0u64..300, during in 0u64..300, after in 0u64..300) {
            let mut keys = StoredKeys::new(before);
            let (stored, begun) = (0..before, before..before + during);
            stored.clone().for_each(|number| keys.add(&key(number)));
            prop_assert!((0..900).all(|number| before == 0 || keys.may_have(&key(number))), "not counted yet");
            keys.begin_count(before);
            begun.clone().for_each(|number| keys.add(&key(number)));
            let counted: Vec<Key> = stored.clone().map(key).collect();
            keys.count(counted.iter());
            keys.end_count();
            let last = begun.end + after;
            (begun.end..last).for_each(|number| keys.add(&key(number)));
            prop_assert!((0..last).all(|number| keys.may_have(&key(number))));
        }
    }

    #[test]
    fn few_others_are_taken_for_stored_ones() {
        const KEYS: u64 = 50_000;
        let mut keys = StoredKeys::new(0);
        (0..KEYS).for_each(|number| keys.add(&key(number)));
        let taken = || (KEYS..2 * KEYS).filter(|number| keys.may_have(&key(*number))).count() as u64;
        assert!(taken() < KEYS / 10, "{}", taken());
        let bytes = keys.known.iter().flat_map(|known| &known.0).map(|layer| layer.blocks.len() * 8 * WORDS);
        assert!(bytes.sum::<usize>() as u64 <= 8 * KEYS);
        keys.begin_count(KEYS);
        let counted: Vec<Key> = (0..KEYS).map(key).collect();
        keys.count(counted.iter());
        keys.end_count();
        let taken = (KEYS..2 * KEYS).filter(|number| keys.may_have(&key(*number))).count() as u64;
        assert!(taken < KEYS / 50, "{taken}");
    }
}
