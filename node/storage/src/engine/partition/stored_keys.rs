//! PURE. Which keys the store may hold a record of, in about ten bits a key. Most keys that are looked for and are not in
//! memory are those of new sessions and users: for them the disk need not be asked.

use sojourn_model::session::Key;

/// Bits of a block, in words. All bits of a key are in one block, so that a look touches memory once.
const WORDS: usize = 8;
/// Keys of a full block.
const BLOCK_KEYS: usize = 48;
const BITS_A_KEY: u32 = 7;
/// How much larger each layer is than the one before.
const GROWTH: usize = 4;

/// The stored keys of a partition. A key that was removed stays until all are counted again.
#[derive(Debug)]
pub(super) struct StoredKeys {
    /// None: not known, since the disk had records at the start that are not counted yet.
    known: Option<Filter>,
    /// What is being counted, with all that has come since the count began.
    counted: Option<Filter>,
}

/// A Bloom filter that grows by layers.
#[derive(Debug, Default)]
struct Filter(Vec<Layer>);

#[derive(Debug)]
struct Layer {
    blocks: Vec<[u64; WORDS]>,
    keys: usize,
}

impl StoredKeys {
    /// Of a store with so many records.
    pub(super) fn new(records: u64) -> Self {
        Self { known: (records == 0).then(Filter::default), counted: None }
    }

    /// False if the store has no record of the key.
    pub(super) fn may_have(&self, key: &Key) -> bool {
        self.known.as_ref().is_none_or(|known| known.has(key))
    }

    /// A record is made, and will be stored.
    pub(super) fn add(&mut self, key: &Key) {
        self.known.iter_mut().chain(&mut self.counted).for_each(|filter| filter.add(key));
    }

    /// Begins to count anew: about so many keys.
    pub(super) fn begin_count(&mut self, records: u64) {
        let blocks = usize::try_from(records).unwrap_or_default() / BLOCK_KEYS + 1;
        self.counted = Some(Filter(vec![Layer::new(blocks + blocks / GROWTH)]));
    }

    /// Counts keys of the store and of memory.
    pub(super) fn count<'a>(&mut self, keys: impl Iterator<Item = &'a Key>) {
        if let Some(counted) = &mut self.counted {
            keys.for_each(|key| counted.add(key));
        }
    }

    /// All are counted.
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

    /// A key is a keyed hash but for the first bytes, which name its partition: nothing must be hashed again.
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
