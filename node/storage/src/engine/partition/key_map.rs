//! An ordered map that is optimized for the keys of one partition.
//!
//! Keys are uniformly distributed hashes, so a key's value predicts its sorted bucket and its approximate
//! position in that bucket. A lookup reads two or three cache lines, whereas a B-tree reads that many at each
//! level. A hash table would not provide the order that scans, transfers and eviction need.
//!
//! A client that chooses session IDs can control only the first two bytes of a key. That lengthens buckets by
//! a factor of at most 65,536 divided by the partition count, and does not affect correctness.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use prefetch_index::prefetch_index;
use sojourn_model::session::{Key, Partition};

/// The average number of entries per bucket right after a shard is rebuilt. It is rebuilt when the
/// average grows to twice this value, or falls to a quarter of it.
const TARGET_BUCKET_LEN: usize = 8;
/// The global partition has a record for every user. It is split by this many bits, so that no rebuild blocks it for long.
const GLOBAL_SHARD_BITS: u32 = 8;
const GLOBAL_PREFIX_BITS: u32 = 16;

/// The range of keys that belong to a partition. Only the first eight bytes of a key are considered, as a
/// big-endian number.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine) struct PartitionKeyRange {
    lowest_key_leading_bits: u64,
    /// The number of leading bits that all keys of the partition have in common.
    shared_prefix_bits: u32,
}

impl PartitionKeyRange {
    /// Returns the key range of `partition`, given the number of partitions. This is the inverse of
    /// [`Key::partition`].
    pub(in crate::engine) fn for_partition(partition: Partition, partition_count: u32) -> Self {
        let is_global = partition == Partition::global(partition_count);
        let (prefix, shared_prefix_bits) =
            if is_global { (u16::MAX, GLOBAL_PREFIX_BITS) } else { (partition.0, partition_count.ilog2()) };
        Self {
            lowest_key_leading_bits: u64::from(prefix).rotate_right(shared_prefix_bits),
            shared_prefix_bits,
        }
    }

    fn split_into_shards(self) -> impl Iterator<Item = Self> {
        let bits = if self.shared_prefix_bits == GLOBAL_PREFIX_BITS { GLOBAL_SHARD_BITS } else { 0 };
        let shared_prefix_bits = self.shared_prefix_bits + bits;
        (0..1_u64 << bits).map(move |index| Self {
            lowest_key_leading_bits: self.lowest_key_leading_bits | index.rotate_right(shared_prefix_bits),
            shared_prefix_bits,
        })
    }

    /// Returns how far into the range `key` lies, as a fraction from 0 to 1 in units of 2^-64. Keys outside
    /// the range are clamped to its ends.
    fn fractional_position_of_key(self, key: &Key) -> u64 {
        let leading = (u128::from_be_bytes(key.0) >> 64) as u64;
        leading.saturating_sub(self.lowest_key_leading_bits).min(u64::MAX >> self.shared_prefix_bits)
            << self.shared_prefix_bits
    }
}

/// Multiplies `fraction` by `count`, and returns the product's integer part (an index below `count`) and its
/// fractional part. Both fractions are fixed-point numbers between 0 and 1, in units of 2^-64.
fn scale_fraction_to_index(fraction: u64, count: usize) -> (usize, u64) {
    let scaled = u128::from(fraction) * count as u128;
    ((scaled >> 64) as usize, scaled as u64)
}

/// An ordered map from a partition's keys to values, which finds keys by interpolation search.
#[derive(Debug)]
pub(super) struct SortedKeyMap<V> {
    key_range: PartitionKeyRange,
    shards: Box<[Shard<V>]>,
}

impl<V> SortedKeyMap<V> {
    pub(super) fn new(key_range: PartitionKeyRange) -> Self {
        let empty = |key_range| Shard { key_range, buckets: vec![Vec::new()], len: 0 };
        Self { key_range, shards: key_range.split_into_shards().map(empty).collect() }
    }

    pub(super) fn key_range(&self) -> PartitionKeyRange {
        self.key_range
    }

    pub(super) fn len(&self) -> usize {
        self.shards.iter().map(|shard| shard.len).sum()
    }

    pub(super) fn get_mut(&mut self, key: &Key) -> Option<&mut V> {
        self.shards[self.shard_index(key)].get_mut(key)
    }

    /// Speeds up a later lookup of `key`, by prefetching the entries near its estimated position into the CPU cache.
    pub(super) fn prefetch(&self, key: &Key) {
        self.shards[self.shard_index(key)].prefetch(key);
    }

    pub(super) fn get_or_insert_with(&mut self, key: Key, value: impl FnOnce() -> V) -> &mut V {
        self.shards[self.shard_index(&key)].get_or_insert_with(key, value)
    }

    pub(super) fn remove(&mut self, key: &Key) -> Option<V> {
        self.shards[self.shard_index(key)].remove(key)
    }

    /// Returns the entries whose keys are greater than `key`, in key order. Returns all entries if `key` is
    /// `None`.
    pub(super) fn iter_after(&self, mut key: Option<Key>) -> impl Iterator<Item = &(Key, V)> {
        let first = key.map_or(0, |key| self.shard_index(&key));
        self.shards[first..].iter().flat_map(move |shard| shard.iter_after(key.take()))
    }

    /// Returns the same entries as [`Self::iter_after`], with mutable values.
    pub(super) fn iter_mut_after(&mut self, mut key: Option<Key>) -> impl Iterator<Item = (&Key, &mut V)> {
        let first = key.map_or(0, |key| self.shard_index(&key));
        self.shards[first..].iter_mut().flat_map(move |shard| shard.iter_mut_after(key.take()))
    }

    fn shard_index(&self, key: &Key) -> usize {
        scale_fraction_to_index(self.key_range.fractional_position_of_key(key), self.shards.len()).0
    }
}

#[derive(Debug)]
struct Shard<V> {
    key_range: PartitionKeyRange,
    /// The entries, divided into buckets of adjacent keys. Both the buckets and their entries are in key
    /// order. There is always at least one bucket.
    buckets: Vec<Vec<(Key, V)>>,
    len: usize,
}

impl<V> Shard<V> {
    fn get_mut(&mut self, key: &Key) -> Option<&mut V> {
        let (bucket, at) = self.locate_key(key);
        Some(&mut self.buckets[bucket][at.ok()?].1)
    }

    fn prefetch(&self, key: &Key) {
        let (bucket, fraction) =
            scale_fraction_to_index(self.key_range.fractional_position_of_key(key), self.buckets.len());
        let entries = &self.buckets[bucket];
        let (at, _) = scale_fraction_to_index(fraction, entries.len());
        (at.saturating_sub(2)..at + 4).for_each(|near| prefetch_index(entries, near));
    }

    fn get_or_insert_with(&mut self, key: Key, value: impl FnOnce() -> V) -> &mut V {
        if self.len > 2 * TARGET_BUCKET_LEN * self.buckets.len() {
            self.rebuild_buckets();
        }
        let (bucket, at) = self.locate_key(&key);
        let bucket = &mut self.buckets[bucket];
        let at = at.unwrap_or_else(|at| {
            // Grow by exactly one entry, because spare capacity would add to the memory cost of every
            // session.
            bucket.reserve_exact(1);
            bucket.insert(at, (key, value()));
            self.len += 1;
            at
        });
        &mut bucket[at].1
    }

    fn remove(&mut self, key: &Key) -> Option<V> {
        let (bucket, at) = self.locate_key(key);
        let (_, value) = self.buckets[bucket].remove(at.ok()?);
        self.buckets[bucket].shrink_to_fit();
        self.len -= 1;
        if self.len < TARGET_BUCKET_LEN / 4 * (self.buckets.len() - 1) {
            self.rebuild_buckets();
        }
        Some(value)
    }

    fn iter_after(&self, key: Option<Key>) -> impl Iterator<Item = &(Key, V)> {
        let (bucket, at) = self.locate_first_entry_after(key);
        self.buckets[bucket..].iter().flatten().skip(at)
    }

    fn iter_mut_after(&mut self, key: Option<Key>) -> impl Iterator<Item = (&Key, &mut V)> {
        let (bucket, at) = self.locate_first_entry_after(key);
        self.buckets[bucket..].iter_mut().flatten().skip(at).map(|(key, value)| (&*key, value))
    }

    fn locate_first_entry_after(&self, key: Option<Key>) -> (usize, usize) {
        let (bucket, at) = key.map_or((0, Err(0)), |key| self.locate_key(&key));
        (bucket, at.map_or_else(|at| at, |at| at + 1))
    }

    /// Returns the index of the bucket for `key`, and the key's position in that bucket. The position is `Ok`
    /// if the key is present, and otherwise `Err` with the index at which to insert it.
    fn locate_key(&self, key: &Key) -> (usize, Result<usize, usize>) {
        let (bucket, fraction) =
            scale_fraction_to_index(self.key_range.fractional_position_of_key(key), self.buckets.len());
        let entries = &self.buckets[bucket];
        // An unusually long bucket means that the keys are skewed, and the linear search below would be slow.
        if entries.len() > 8 * TARGET_BUCKET_LEN {
            return (bucket, entries.binary_search_by(|(entry_key, _)| entry_key.cmp(key)));
        }
        let (mut at, _) = scale_fraction_to_index(fraction, entries.len());
        while at > 0 && entries[at].0 > *key {
            at -= 1;
        }
        while entries.get(at).is_some_and(|(entry_key, _)| entry_key < key) {
            at += 1;
        }
        (
            bucket,
            if entries.get(at).is_some_and(|(entry_key, _)| entry_key == key) { Ok(at) } else { Err(at) },
        )
    }

    fn rebuild_buckets(&mut self) {
        let range = self.key_range;
        let count = (self.len / TARGET_BUCKET_LEN).max(1);
        let mut entries = std::mem::take(&mut self.buckets).into_iter().flatten().peekable();
        let fill = |bucket| {
            let next = || {
                entries.next_if(|(key, _)| {
                    scale_fraction_to_index(range.fractional_position_of_key(key), count).0 == bucket
                })
            };
            std::iter::from_fn(next).collect::<Box<[_]>>().into_vec()
        };
        self.buckets = (0..count).map(fill).collect();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn matches_btree_map_for_any_key_distribution(
            keys in prop::collection::vec(any::<u128>(), 0..300),
            crowding_bits in prop_oneof![Just(0), 0..128_u32],
            partition in 0..3_u16,
            is_in_global_range in any::<bool>(),
        ) {
            let prefix = if is_in_global_range { u128::MAX << 112 } else { 0 };
            let keys: Vec<Key> = keys.iter().map(|key| Key((prefix | key >> crowding_bits).to_be_bytes())).collect();
            let (mut map, mut model) = (SortedKeyMap::new(PartitionKeyRange::for_partition(Partition(partition), 2)), BTreeMap::new());
            for (step, key) in keys.iter().chain(&keys).enumerate() {
                if step < keys.len() {
                    prop_assert_eq!(map.get_or_insert_with(*key, || step), model.entry(*key).or_insert(step));
                } else {
                    prop_assert_eq!(map.remove(key), model.remove(key));
                }
                let other = keys[step * 7 % keys.len()];
                prop_assert_eq!(map.get_mut(&other), model.get_mut(&other));
                let expected = model.range_mut(other..).filter(|(key, _)| **key != other);
                prop_assert!(map.iter_mut_after(Some(other)).take(20).eq(expected.take(20)));
                prop_assert_eq!(map.len(), model.len());
                if step % 50 == 0 {
                    prop_assert!(map.iter_after(None).copied().eq(model.clone()));
                }
            }
            prop_assert!(map.shards.iter().all(|shard| shard.buckets.len() == 1));
        }
    }

    #[test]
    fn derived_keys_fill_buckets_evenly() {
        let names = || (0..8_000).map(|number| number.to_string());
        let sessions = names().map(|name| Key::derive(&[1; 32], "shop", &name));
        let keys: Vec<Key> = sessions
            .chain(names().map(|name| Key::derive_for_cluster_wide_record(&[1; 32], "user", &[&name])))
            .collect();
        for (partition, count) in [(0, 1), (1, 1), (0, 8), (5, 8), (7, 8), (8, 8)] {
            let mut map = SortedKeyMap::new(PartitionKeyRange::for_partition(Partition(partition), count));
            for key in keys.iter().filter(|key| key.partition(count) == Partition(partition)) {
                map.get_or_insert_with(*key, || ());
            }
            let mut buckets = map.shards.iter().flat_map(|shard| &shard.buckets);
            assert!(map.len() > 800 && buckets.all(|bucket| bucket.len() < 5 * TARGET_BUCKET_LEN));
        }
    }
}
