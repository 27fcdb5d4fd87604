//! The in-memory index from each key to its newest entry, at about 30 bytes per key.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;

use super::format::ENTRY_BYTES_WITHOUT_KEY;
use crate::compact_map::CompactMap;
use crate::store::keys::RecordKey;

const PACKED_KEY_BYTES_MAX: usize = RecordKey::ENCODED_BYTES;
const LOCATION_VALUE_BYTES_MAX: usize = (1 << 24) - 1;

/// The tree, the key padded with zeros, and the key's length. This sorts like the tree and key themselves.
type PackedKey = [u32; 5];

/// A key that is too long is truncated. It is then still exact as a bound for packed keys.
fn pack(tree: u8, key: &[u8]) -> PackedKey {
    let kept = key.len().min(PACKED_KEY_BYTES_MAX);
    let mut words = [[0; 4]; 5];
    let bytes = words.as_flattened_mut();
    bytes[0] = tree;
    bytes[1..=kept].copy_from_slice(&key[..kept]);
    bytes[PACKED_KEY_BYTES_MAX + 1] = u8::try_from(key.len()).unwrap_or(u8::MAX);
    words.map(u32::from_be_bytes)
}

fn unpack(packed: PackedKey) -> (u8, Vec<u8>) {
    let words = packed.map(u32::to_be_bytes);
    let bytes = words.as_flattened();
    (bytes[0], bytes[1..=usize::from(bytes[PACKED_KEY_BYTES_MAX + 1])].to_vec())
}

/// Where a value begins, and its size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Location {
    /// The low bits of the segment's number. They are unambiguous for up to 64 TiB of segments.
    segment_bits: u32,
    size_and_position: u32,
}

impl Location {
    pub(super) fn new(segment: u64, position: u8, value_bytes: usize) -> Self {
        let size = value_bytes.min(LOCATION_VALUE_BYTES_MAX) as u32;
        Self { segment_bits: segment as u32, size_and_position: size << 8 | u32::from(position) }
    }

    pub(super) fn segment(self, newest_segment: u64) -> u64 {
        newest_segment.saturating_sub((newest_segment as u32).wrapping_sub(self.segment_bits).into())
    }

    pub(super) fn position(self) -> u8 {
        self.size_and_position as u8
    }

    pub(super) fn is_at(self, segment: u64, position: u8) -> bool {
        self.segment_bits == segment as u32 && self.position() == position
    }

    pub(super) fn value_bytes(self) -> usize {
        (self.size_and_position >> 8) as usize
    }
}

#[derive(Default)]
pub(super) struct Index {
    packed: CompactMap<PackedKey, Location>,
    long: BTreeMap<(u8, Vec<u8>), Location>,
    live_bytes: u64,
}

impl Index {
    /// Returns the size of the current values and their entries. Each entry is also stored in a summary.
    pub(super) fn live_bytes(&self) -> u64 {
        self.live_bytes
    }

    pub(super) fn get(&self, tree: u8, key: &[u8]) -> Option<Location> {
        if key.len() <= PACKED_KEY_BYTES_MAX {
            self.packed.get(pack(tree, key))
        } else {
            self.long.get(&(tree, key.to_vec())).copied()
        }
    }

    pub(super) fn set(&mut self, tree: u8, key: &[u8], location: Option<Location>) {
        let previous = match (key.len() <= PACKED_KEY_BYTES_MAX, location) {
            (true, Some(location)) => self.packed.insert(pack(tree, key), location),
            (true, None) => self.packed.remove(pack(tree, key)),
            (false, Some(location)) => self.long.insert((tree, key.to_vec()), location),
            (false, None) => self.long.remove(&(tree, key.to_vec())),
        };
        let size = |at: Location| (at.value_bytes() + 2 * (ENTRY_BYTES_WITHOUT_KEY + key.len())) as u64;
        self.live_bytes = self.live_bytes + location.map_or(0, size) - previous.map_or(0, size);
    }

    /// Returns the first `count` keys from `from` on, and below `to` if that is given.
    pub(super) fn keys(&self, tree: u8, from: &[u8], to: Option<&[u8]>, count: usize) -> Vec<Vec<u8>> {
        let within = |(key_tree, key): (u8, Vec<u8>)| {
            (key_tree == tree && to.is_none_or(|to| key.as_slice() < to)).then_some(key)
        };
        let packed = self.packed.ascending_from(pack(tree, from)).map_while(|(key, _)| within(unpack(key)));
        let long = self.long.range((tree, from.to_vec())..).map_while(|(key, _)| within(key.clone()));
        let mut keys: Vec<_> = packed.take(count).chain(long.take(count)).collect();
        keys.sort();
        keys.truncate(count);
        keys
    }

    pub(super) fn last_key_before(&self, tree: u8, to: &[u8]) -> Option<Vec<u8>> {
        let packed = self.packed.last_before(pack(tree, to)).map(|(key, _)| unpack(key));
        let long = self.long.range(..(tree, to.to_vec())).next_back().map(|(key, _)| key.clone());
        packed.max(long).filter(|(key_tree, _)| *key_tree == tree).map(|(_, key)| key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segment_numbers_may_exceed_32_bits() {
        for segment in [0, (1 << 32) - 1, 1 << 32, (5 << 32) + 9] {
            assert_eq!(Location::new(segment, 3, 10).segment(segment + 1_000), segment);
        }
    }
}
