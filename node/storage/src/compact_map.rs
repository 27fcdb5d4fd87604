//! An ordered map for millions of small entries. A `BTreeMap` would need 60% more memory, for its half-empty nodes.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;

const CHUNK_LEN_MAX: usize = 128;
/// The number of entries by which a chunk's capacity grows.
const CAPACITY_STEP: usize = 8;

/// `K::default()` must be the lowest key.
#[derive(Debug, Default)]
pub(crate) struct CompactMap<K, V> {
    /// Sorted runs of entries. Each is stored under a lower bound for its keys, which is above all earlier keys.
    chunks: BTreeMap<K, Vec<(K, V)>>,
}

impl<K: Copy + Default + Ord, V: Copy> CompactMap<K, V> {
    pub(crate) fn get(&self, key: K) -> Option<V> {
        let (_, chunk) = self.chunks.range(..=key).next_back()?;
        search(chunk, key).ok().map(|at| chunk[at].1)
    }

    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let Some((_, chunk)) = self.chunks.range_mut(..=key).next_back() else {
            self.chunks.insert(K::default(), vec![(key, value)]);
            return None;
        };
        let at = match search(chunk, key) {
            Ok(at) => return Some(std::mem::replace(&mut chunk[at].1, value)),
            Err(at) => at,
        };
        if chunk.len() == chunk.capacity() {
            chunk.reserve_exact(CAPACITY_STEP);
        }
        chunk.insert(at, (key, value));
        if chunk.len() >= CHUNK_LEN_MAX {
            let upper_half = chunk.split_off(CHUNK_LEN_MAX / 2);
            chunk.shrink_to_fit();
            self.chunks.insert(upper_half[0].0, upper_half);
        }
        None
    }

    pub(crate) fn remove(&mut self, key: K) -> Option<V> {
        let (&bound, chunk) = self.chunks.range_mut(..=key).next_back()?;
        let at = search(chunk, key).ok()?;
        let (_, value) = chunk.remove(at);
        if chunk.is_empty() {
            self.chunks.remove(&bound);
        } else if chunk.capacity() - chunk.len() >= 2 * CAPACITY_STEP {
            chunk.shrink_to_fit();
        }
        Some(value)
    }

    /// Returns the entries from `first` on, in ascending order.
    pub(crate) fn ascending_from(&self, first: K) -> impl Iterator<Item = (K, V)> {
        let bound = self.chunks.range(..=first).next_back().map_or(first, |(bound, _)| *bound);
        self.chunks
            .range(bound..)
            .flat_map(move |(_, chunk)| &chunk[chunk.partition_point(|(key, _)| *key < first)..])
            .copied()
    }

    /// Returns the entry with the highest key below `end`.
    pub(crate) fn last_before(&self, end: K) -> Option<(K, V)> {
        self.chunks.range(..end).flat_map(|(_, chunk)| chunk).rfind(|(key, _)| *key < end).copied()
    }
}

fn search<K: Ord, V>(chunk: &[(K, V)], key: K) -> Result<usize, usize> {
    chunk.binary_search_by(|(other, _)| other.cmp(&key))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn matches_btree_map(runs in prop::collection::vec((any::<bool>(), 0..900_u16, 0..300_u16, 1..4_usize), 0..20)) {
            let mut map = CompactMap::default();
            let mut model = BTreeMap::new();
            for (is_insert, first, length, step) in runs {
                for key in (first..first + length).step_by(step) {
                    if is_insert {
                        prop_assert_eq!(map.insert(key, first), model.insert(key, first));
                    } else {
                        prop_assert_eq!(map.remove(key), model.remove(&key));
                    }
                    prop_assert_eq!(map.get(key / 2), model.get(&(key / 2)).copied());
                    prop_assert_eq!(map.last_before(key), model.range(..key).next_back().map(|(k, v)| (*k, *v)));
                }
                prop_assert!(map.ascending_from(length).eq(model.range(length..).map(|(k, v)| (*k, *v))));
            }
        }
    }
}
