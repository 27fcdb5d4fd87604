//! Set reconciliation: finds the records in which two replicas differ, with traffic proportional to the
//! difference.
//!
//! This is a rateless invertible Bloom lookup table (Yang, Gilad and Alizadeh, SIGCOMM 2024). Each record is
//! XORed into the first symbol, and into later symbols with decreasing probability. When two sketches are
//! XORed, equal records cancel out. A prefix of about 1.4 symbols per remaining item is then enough to decode
//! all items. A changed record counts as two items.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeSet;

use bytes::{Buf, BufMut, Bytes};
use sojourn_model::session::Key;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

pub(super) const ENCODED_SKETCH_SYMBOL_BYTES: usize = 32;

/// The minimum number of symbols (cells) in a sketch, the invertible Bloom lookup table that finds the
/// records in which two replicas differ. The first request sends this many, which is usually enough to find
/// one such record.
pub(super) const SYMBOLS_PER_SKETCH_MIN: usize = 8;

/// The maximum number of cells (symbols) in the summary of a partition's records. They take 2 MiB, and can
/// identify about 23,000 changed records. If more records differ, the whole partition is sent.
const SYMBOLS_PER_SKETCH_MAX: usize = 1 << 16;

/// One cell of an invertible Bloom lookup table that summarizes a partition's records. It is the XOR of
/// several items, each of which is a record's key and a hash of that record.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct SketchSymbol {
    xor_of_keys: u128,
    xor_of_record_hashes: u64,
    /// The XOR of the checksums of all records in this cell of the invertible Bloom lookup table. The cell
    /// contains exactly one record if this value equals the hash of the other two fields.
    xor_of_checksums: u64,
}

impl SketchSymbol {
    fn from_single_record(xor_of_keys: u128, xor_of_record_hashes: u64) -> Self {
        Self {
            xor_of_keys,
            xor_of_record_hashes,
            xor_of_checksums: xxh3_64_with_seed(&xor_of_keys.to_be_bytes(), xor_of_record_hashes),
        }
    }

    fn contains_single_record(self) -> bool {
        self != Self::default()
            && self == Self::from_single_record(self.xor_of_keys, self.xor_of_record_hashes)
    }

    fn xor(&mut self, other: Self) {
        self.xor_of_keys ^= other.xor_of_keys;
        self.xor_of_record_hashes ^= other.xor_of_record_hashes;
        self.xor_of_checksums ^= other.xor_of_checksums;
    }

    /// Returns the indexes of the Bloom table cells that a record is XORed into, in ascending order. Index
    /// `i` is chosen with probability `1 / (1 + i / 2)`. `self` must contain exactly one record.
    fn sketch_positions_of_item(self) -> impl Iterator<Item = usize> {
        // Seed the sequence from the item, so that both replicas map the item to the same symbols.
        let mut random = self.xor_of_checksums;
        std::iter::successors(Some(0_usize), move |index| {
            random = xxh3_64(&random.to_le_bytes());
            // IEEE 754 defines these operations exactly, so all nodes compute the same indexes.
            let gap_factor = (1_u64 << 32) as f64 / (random as f64 + 1.0).sqrt() - 1.0;
            index.checked_add((((*index as f64 + 1.5) * gap_factor).ceil() as usize).max(1))
        })
    }
}

/// A compact summary of a partition's records (an invertible Bloom lookup table). XORing two replicas'
/// summaries reveals which records differ.
pub(super) struct SetReconciliationSketch {
    /// The seed for record hashes. Each transfer uses a new seed, so that a hash collision cannot hide the
    /// same difference twice.
    seed: u64,
    symbols: Vec<SketchSymbol>,
}

impl SetReconciliationSketch {
    /// Creates an empty sketch with one cell for each of the receiving replica's `record_count` records,
    /// within fixed limits. A larger sketch would cost about as much as sending all records.
    pub(super) fn new(seed: u64, record_count: u64) -> Self {
        let len = usize::try_from(record_count)
            .unwrap_or(usize::MAX)
            .clamp(SYMBOLS_PER_SKETCH_MIN, SYMBOLS_PER_SKETCH_MAX);
        Self { seed, symbols: vec![SketchSymbol::default(); len] }
    }

    pub(super) fn cell_count(&self) -> usize {
        self.symbols.len()
    }

    pub(super) fn add_record(&mut self, key: Key, record: &[u8]) {
        let item = SketchSymbol::from_single_record(
            u128::from_be_bytes(key.0),
            xxh3_64_with_seed(record, self.seed),
        );
        let len = self.cell_count();
        item.sketch_positions_of_item()
            .take_while(|index| *index < len)
            .for_each(|index| self.symbols[index].xor(item));
    }

    /// Encodes up to `count` symbols (cells of the invertible Bloom lookup table) for sending to a peer,
    /// starting at index `first`.
    pub(super) fn encode_symbols(&self, first: usize, count: usize) -> Bytes {
        let mut out = Vec::new();
        for symbol in self.symbols.iter().skip(first).take(count) {
            out.put_u128(symbol.xor_of_keys);
            out.put_u64(symbol.xor_of_record_hashes);
            out.put_u64(symbol.xor_of_checksums);
        }
        out.into()
    }

    /// Subtracts (XORs) part of another replica's invertible Bloom lookup table from this one, so that equal
    /// records cancel out. `encoded` contains the other table's symbols (cells), starting at index `first`.
    ///
    /// Returns the number of symbols, or `None` if `encoded` is empty, is truncated, or extends past the end
    /// of this table.
    pub(super) fn subtract_encoded_symbols(&mut self, first: usize, mut encoded: &[u8]) -> Option<usize> {
        let count = encoded.len() / ENCODED_SKETCH_SYMBOL_BYTES;
        if count == 0 || !encoded.len().is_multiple_of(ENCODED_SKETCH_SYMBOL_BYTES) {
            return None;
        }
        for symbol in self.symbols.get_mut(first..first.checked_add(count)?)? {
            symbol.xor(SketchSymbol {
                xor_of_keys: encoded.get_u128(),
                xor_of_record_hashes: encoded.get_u64(),
                xor_of_checksums: encoded.get_u64(),
            });
        }
        Some(count)
    }

    /// Returns the keys of the records that differ between the two replicas, after
    /// [`Self::subtract_encoded_symbols`] has combined their sketches. Returns `None` if the first `count`
    /// cells are not enough to identify all of them.
    pub(super) fn differing_keys(&self, count: usize) -> Option<BTreeSet<Key>> {
        let mut symbols = self.symbols.get(..count)?.to_vec();
        let mut candidates: Vec<usize> = (0..count).collect();
        let mut keys = BTreeSet::new();
        // Each decoded item empties one symbol, so valid input has at most `count` items. The limit stops
        // malformed input from causing an endless loop.
        let mut items_left = count;
        while let Some(candidate) = candidates.pop() {
            let item = symbols[candidate];
            if !item.contains_single_record() {
                continue;
            }
            items_left = items_left.checked_sub(1)?;
            keys.insert(Key(item.xor_of_keys.to_be_bytes()));
            // Remove the decoded item from every symbol that includes it. That may leave more symbols with a
            // single item.
            for index in item.sketch_positions_of_item().take_while(|index| *index < count) {
                symbols[index].xor(item);
                candidates.push(index);
            }
        }
        // Decoding has found every item only if all symbols are empty.
        symbols.iter().all(|symbol| *symbol == SketchSymbol::default()).then_some(keys)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key(number: u32) -> Key {
        Key(u128::from(number).to_be_bytes())
    }

    /// Returns the XOR of two sketches of 3,000 records. The first `changed` records differ, and each side
    /// has `unique` extra records that the other lacks.
    fn subtracted_sketch(seed: u64, changed: u32, unique: u32) -> SetReconciliationSketch {
        let mut local = SetReconciliationSketch::new(seed, 3_000);
        let mut remote = SetReconciliationSketch::new(seed, 3_000);
        for number in 0..3_000 {
            local.add_record(key(number), b"record");
            remote.add_record(key(number), if number < changed { b"changed" } else { b"record" });
        }
        for number in 0..unique {
            local.add_record(key(10_000 + number), b"record");
            remote.add_record(key(20_000 + number), b"record");
        }
        assert_eq!(local.subtract_encoded_symbols(0, &remote.encode_symbols(0, usize::MAX)), Some(3_000));
        local
    }

    #[test]
    fn large_difference_needs_fewer_than_two_symbols_per_item() {
        for seed in 0..5 {
            assert_eq!(
                subtracted_sketch(seed, 500, 0).differing_keys(1_700).map(|keys| keys.len()),
                Some(500)
            );
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]
        #[test]
        fn any_prefix_decodes_exact_difference_or_none(seed: u64, changed in 0..40_u32, own in 0..10_u32) {
            let sketch = subtracted_sketch(seed, changed, own);
            let own_keys = (0..own).flat_map(|number| [10_000 + number, 20_000 + number]);
            let expected: BTreeSet<Key> = (0..changed).chain(own_keys).map(key).collect();
            for count in [1, 8, 32, 128] {
                prop_assert!(sketch.differing_keys(count).is_none_or(|keys| keys == expected));
            }
            prop_assert_eq!(sketch.differing_keys(3_000), Some(expected));
        }
    }

    proptest! {
        #[test]
        fn fuzz_arbitrary_symbols_never_panic(first in 0..20_usize, symbols: Vec<[u8; ENCODED_SKETCH_SYMBOL_BYTES]>, rest in 0..2_usize) {
            let mut sketch = SetReconciliationSketch::new(1, 16);
            let bytes = [symbols.concat(), vec![0; rest]].concat();
            if let Some(count) = sketch.subtract_encoded_symbols(first, &bytes) {
                sketch.differing_keys(first + count);
            }
        }
    }
}
