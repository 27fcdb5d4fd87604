//! A Bloom filter of the keys in the store, which uses about ten bits per key.
//!
//! Most cache misses are for new sessions and principals, and the filter lets those lookups skip the disk.
//! This module is pure: it uses no clock, randomness or I/O.

use sojourn_model::session::Key;

/// The size of a Bloom filter block in 64-bit words, which equals one cache line. All bits of a key are in
/// the same block, so checking a key costs one memory access per filter layer.
const WORDS_PER_BLOCK: usize = 8;
/// The capacity of a Bloom filter, in keys per cache-line-sized block. Once the average reaches this value, a
/// larger filter is added for further keys.
const KEYS_PER_BLOOM_FILTER_BLOCK_MAX: usize = 48;
const BITS_SET_PER_KEY: u32 = 7;
/// The factor by which each new Bloom filter layer is larger than the previous one.
const BLOOM_LAYER_GROWTH_FACTOR: usize = 4;
/// The size of the first layer, in blocks. Every full layer adds false positives, so tiny layers are avoided.
const FIRST_LAYER_BLOCKS: usize = 16;

/// A Bloom filter of a partition's stored keys. A removed key stays in the filter until the next rebuild.
#[derive(Debug)]
pub(super) struct StoredKeyFilter {
    /// The Bloom filter that tells whether a key may be on disk. It is `None` until the records that were on
    /// disk at startup have been scanned.
    active_filter: Option<ScalableBloomFilter>,
    /// The filter that is being rebuilt. It also receives the keys that are added during the rebuild.
    filter_being_rebuilt: Option<ScalableBloomFilter>,
}

/// A Bloom filter that grows by adding a larger layer whenever the last one is full.
#[derive(Debug, Default)]
struct ScalableBloomFilter(Vec<BloomLayer>);

#[derive(Debug)]
struct BloomLayer {
    blocks: Vec<[u64; WORDS_PER_BLOCK]>,
    key_count: usize,
}

impl StoredKeyFilter {
    /// Creates the Bloom filter of keys for a partition that has `record_count` records on disk. If there are
    /// any, `may_contain` returns true for every key until a scan of those records has filled the filter.
    pub(super) fn new(record_count: u64) -> Self {
        Self {
            active_filter: (record_count == 0).then(ScalableBloomFilter::default),
            filter_being_rebuilt: None,
        }
    }

    /// Returns whether the store may contain `key`. If this returns false, it definitely does not.
    pub(super) fn may_contain(&self, key: &Key) -> bool {
        self.active_filter.as_ref().is_none_or(|filter| filter.may_contain(key))
    }

    /// Adds the key of a newly created record.
    pub(super) fn add(&mut self, key: &Key) {
        self.active_filter
            .iter_mut()
            .chain(&mut self.filter_being_rebuilt)
            .for_each(|filter| filter.add(key));
    }

    /// Starts rebuilding the Bloom filter of the keys on disk, sized for about `record_count` keys.
    pub(super) fn begin_rebuild(&mut self, record_count: u64) {
        let blocks = usize::try_from(record_count).unwrap_or_default() / KEYS_PER_BLOOM_FILTER_BLOCK_MAX + 1;
        self.filter_being_rebuilt =
            Some(ScalableBloomFilter(vec![BloomLayer::new(blocks + blocks / BLOOM_LAYER_GROWTH_FACTOR)]));
    }

    /// Adds scanned keys to the filter that is being rebuilt.
    pub(super) fn add_scanned_keys<'a>(&mut self, keys: impl Iterator<Item = &'a Key>) {
        if let Some(filter) = &mut self.filter_being_rebuilt {
            keys.for_each(|key| filter.add(key));
        }
    }

    /// Replaces the active Bloom filter with the rebuilt one. Call this only after all of the partition's
    /// keys have been added to the rebuilt filter.
    pub(super) fn finish_rebuild(&mut self) {
        self.active_filter = self.filter_being_rebuilt.take().or(self.active_filter.take());
    }
}

impl ScalableBloomFilter {
    fn may_contain(&self, key: &Key) -> bool {
        self.0.iter().any(|layer| layer.may_contain(key))
    }

    fn add(&mut self, key: &Key) {
        if self.may_contain(key) {
            return;
        }
        let is_full = self
            .0
            .last()
            .is_none_or(|last| last.key_count >= last.blocks.len() * KEYS_PER_BLOOM_FILTER_BLOCK_MAX);
        if is_full {
            let blocks = self
                .0
                .last()
                .map_or(FIRST_LAYER_BLOCKS, |last| last.blocks.len() * BLOOM_LAYER_GROWTH_FACTOR);
            self.0.push(BloomLayer::new(blocks));
        }
        if let Some(last) = self.0.last_mut() {
            last.add(key);
        }
    }
}

impl BloomLayer {
    fn new(blocks: usize) -> Self {
        Self { blocks: vec![[0; WORDS_PER_BLOCK]; blocks], key_count: 0 }
    }

    fn may_contain(&self, key: &Key) -> bool {
        let (block, mut bits) = self.block_index_and_bit_masks(key);
        self.blocks.get(block).is_some_and(|block| bits.all(|(word, bit)| block[word] & bit != 0))
    }

    fn add(&mut self, key: &Key) {
        let (block, bits) = self.block_index_and_bit_masks(key);
        if let Some(block) = self.blocks.get_mut(block) {
            bits.for_each(|(word, bit)| block[word] |= bit);
            self.key_count += 1;
        }
    }

    /// Returns the index of the block for `key`, and the word index and mask of each of the key's bits in
    /// that block. The positions come directly from the key, which is already a hash.
    fn block_index_and_bit_masks(&self, key: &Key) -> (usize, impl Iterator<Item = (usize, u64)> + use<>) {
        let hash = u128::from_be_bytes(key.0);
        let upper = (hash >> 64) as u32 as usize;
        let lower = hash as u64;
        let bits = (0..BITS_SET_PER_KEY).map(move |number| {
            let bit = (lower >> (9 * number)) as usize % (64 * WORDS_PER_BLOCK);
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
        fn has_no_false_negatives(before in 0u64..300, during in 0u64..300, after in 0u64..300) {
            let mut keys = StoredKeyFilter::new(before);
            let (stored, begun) = (0..before, before..before + during);
            stored.clone().for_each(|number| keys.add(&key(number)));
            prop_assert!((0..900).all(|number| before == 0 || keys.may_contain(&key(number))), "not counted yet");
            keys.begin_rebuild(before);
            begun.clone().for_each(|number| keys.add(&key(number)));
            let counted: Vec<Key> = stored.clone().map(key).collect();
            keys.add_scanned_keys(counted.iter());
            keys.finish_rebuild();
            let last = begun.end + after;
            (begun.end..last).for_each(|number| keys.add(&key(number)));
            prop_assert!((0..last).all(|number| keys.may_contain(&key(number))));
        }
    }

    #[test]
    fn false_positive_rate_is_low() {
        const KEYS: u64 = 50_000;
        let mut keys = StoredKeyFilter::new(0);
        (0..KEYS).for_each(|number| keys.add(&key(number)));
        let false_positives =
            || (KEYS..2 * KEYS).filter(|number| keys.may_contain(&key(*number))).count() as u64;
        assert!(false_positives() < KEYS / 10, "{}", false_positives());
        let bytes = keys
            .active_filter
            .iter()
            .flat_map(|known| &known.0)
            .map(|layer| layer.blocks.len() * 8 * WORDS_PER_BLOCK);
        assert!(bytes.sum::<usize>() as u64 <= 8 * KEYS);
        keys.begin_rebuild(KEYS);
        let counted: Vec<Key> = (0..KEYS).map(key).collect();
        keys.add_scanned_keys(counted.iter());
        keys.finish_rebuild();
        let false_positives =
            (KEYS..2 * KEYS).filter(|number| keys.may_contain(&key(*number))).count() as u64;
        assert!(false_positives < KEYS / 50, "{false_positives}");
    }
}
