//! The encoding of a segment, which is a *key list* followed by the values of its entries.
//!
//! | Part | Fields and their sizes |
//! |---|---|
//! | Key list | magic (8), segment number (8), oldest segment in use (8), length of the entries (2), entries, XXH3 (8) |
//! | Entry | flags (1), tree (1), value length (2), low bits of the value's XXH3 (4), key length (2), key |
//!
//! Numbers are big-endian. A key list can be found and verified anywhere, so a repair needs nothing else from sled.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::ops::Range;

use xxhash_rust::xxh3::xxh3_64;

const MAGIC: &[u8; 8] = b"SjSegmt9";
const HEADER_BYTES: usize = MAGIC.len() + 8 + 8 + 2;
const CHECKSUM_BYTES: usize = 8;
pub(super) const ENTRY_BYTES_WITHOUT_KEY: usize = 10;

/// A segment is full at this size. Larger ones would make writes cheaper, and uncached reads more expensive.
const FULL_SEGMENT_BYTES: usize = 15 << 10;
/// A segment is also full when its entries reach this size, which bounds the size of a summary.
const FULL_ENTRY_LIST_BYTES: usize = 4 << 10;
/// A larger value continues in the first entry of the next segment.
pub(super) const PIECE_BYTES_MAX: usize = 16 << 10;
pub(super) const KEY_BYTES_MAX: usize = 4 << 10;

pub(super) mod flag {
    pub(in super::super) const BEGINS_BATCH: u8 = 1;
    pub(in super::super) const ENDS_BATCH: u8 = 1 << 1;
    pub(in super::super) const REMOVAL: u8 = 1 << 2;
    /// The key exists, but its value was destroyed.
    pub(in super::super) const LOST: u8 = 1 << 3;
    pub(in super::super) const HAS_NEXT_PIECE: u8 = 1 << 4;
    pub(in super::super) const HAS_PREVIOUS_PIECE: u8 = 1 << 5;
}

/// A change to one key, or one piece of a large value.
pub(in crate::store) struct Entry<'a> {
    flags: u8,
    pub(super) tree: u8,
    pub(super) key: &'a [u8],
    pub(super) value_range: Range<usize>,
    value_checksum: u32,
}

impl Entry<'_> {
    pub(super) fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// Returns this entry's part of the segment's `values`, unless it is corrupt.
    pub(in crate::store) fn verified_value<'v>(&self, values: &'v [u8]) -> Option<&'v [u8]> {
        values.get(self.value_range.clone()).filter(|value| xxh3_64(value) as u32 == self.value_checksum)
    }
}

fn decode_entries(mut rest: &[u8]) -> impl Iterator<Item = Entry<'_>> {
    let mut offset = 0;
    std::iter::from_fn(move || {
        let (&[flags, tree], fields) = rest.split_first_chunk()?;
        let (value_len, fields) = fields.split_first_chunk()?;
        let (checksum, fields) = fields.split_first_chunk()?;
        let (key_len, fields) = fields.split_first_chunk()?;
        let key;
        (key, rest) = fields.split_at_checked(u16::from_be_bytes(*key_len).into())?;
        let value_range = offset..offset + usize::from(u16::from_be_bytes(*value_len));
        offset = value_range.end;
        Some(Entry { flags, tree, key, value_range, value_checksum: u32::from_be_bytes(*checksum) })
    })
}

/// The verified key list of a segment.
#[derive(Clone, Copy)]
pub(in crate::store) struct KeyList<'a> {
    pub(in crate::store) number: u64,
    /// The live entries of all segments below this number had been copied when this segment was written.
    pub(in crate::store) oldest_in_use: u64,
    pub(in crate::store) encoded: &'a [u8],
}

impl<'a> KeyList<'a> {
    /// Decodes the key list at the start of `bytes`, and also returns what follows it.
    pub(in crate::store) fn decode(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (number, rest) = bytes.strip_prefix(MAGIC)?.split_first_chunk()?;
        let (oldest_in_use, rest) = rest.split_first_chunk()?;
        let entries_len = usize::from(u16::from_be_bytes(*rest.first_chunk()?));
        let (encoded, rest) = bytes.split_at_checked(HEADER_BYTES + entries_len + CHECKSUM_BYTES)?;
        let (content, checksum) = encoded.split_last_chunk()?;
        let number = u64::from_be_bytes(*number);
        let list = Self { number, oldest_in_use: u64::from_be_bytes(*oldest_in_use), encoded };
        (xxh3_64(content) == u64::from_be_bytes(*checksum)).then_some((list, rest))
    }

    /// Returns the intact key lists anywhere in `bytes`, each with what follows it.
    pub(in crate::store) fn find_all(bytes: &'a [u8]) -> impl Iterator<Item = (Self, &'a [u8])> {
        memchr::memmem::find_iter(bytes, MAGIC).filter_map(|at| Self::decode(&bytes[at..]))
    }

    pub(in crate::store) fn entries(self) -> impl Iterator<Item = Entry<'a>> {
        decode_entries(&self.encoded[HEADER_BYTES..self.encoded.len() - CHECKSUM_BYTES])
    }

    /// Returns a copy of `segment` whose corrupt values are zero. Those bytes could otherwise contain an unrelated key
    /// list, which a later repair would find.
    pub(in crate::store) fn erase_corrupt_values(segment: &'a [u8]) -> Vec<u8> {
        let mut copy = Vec::with_capacity(segment.len());
        let Some((list, values)) = Self::decode(segment) else { return copy };
        copy.extend_from_slice(list.encoded);
        for entry in list.entries() {
            copy.extend_from_slice(entry.verified_value(values).unwrap_or_default());
            copy.resize(list.encoded.len() + entry.value_range.end, 0);
        }
        copy
    }

    /// Returns the size of the whole segment.
    pub(in crate::store) fn segment_bytes(self) -> usize {
        self.encoded.len() + self.entries().last().map_or(0, |entry| entry.value_range.end)
    }
}

/// The segment that receives new entries. It is only in memory.
#[derive(Default)]
pub(in crate::store) struct OpenSegment {
    pub(super) number: u64,
    pub(super) values: Vec<u8>,
    entries: Vec<u8>,
    entry_count: usize,
    last_entry_offset: usize,
}

impl OpenSegment {
    pub(in crate::store) fn new(number: u64) -> Self {
        Self { number, ..Self::default() }
    }

    pub(super) fn is_full(&self) -> bool {
        self.entries.len() + self.values.len() >= FULL_SEGMENT_BYTES
            || self.entries.len() >= FULL_ENTRY_LIST_BYTES
            || self.entry_count > usize::from(u8::MAX)
    }

    /// Adds an entry, and returns its position. The segment must not be full, and the sizes must be within their limits.
    pub(super) fn push(&mut self, flags: u8, tree: u8, key: &[u8], value: &[u8]) -> u8 {
        self.last_entry_offset = self.entries.len();
        self.entries.extend([flags, tree]);
        self.entries.extend((value.len() as u16).to_be_bytes());
        self.entries.extend((xxh3_64(value) as u32).to_be_bytes());
        self.entries.extend((key.len() as u16).to_be_bytes());
        self.entries.extend_from_slice(key);
        self.values.extend_from_slice(value);
        self.entry_count += 1;
        (self.entry_count - 1) as u8
    }

    pub(super) fn end_batch(&mut self) {
        if let Some(flags) = self.entries.get_mut(self.last_entry_offset) {
            *flags |= flag::ENDS_BATCH;
        }
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        decode_entries(&self.entries)
    }

    pub(in crate::store) fn encode(&self, oldest_in_use: u64) -> Vec<u8> {
        let mut out =
            Vec::with_capacity(HEADER_BYTES + self.entries.len() + CHECKSUM_BYTES + self.values.len());
        out.extend(MAGIC);
        out.extend(self.number.to_be_bytes());
        out.extend(oldest_in_use.to_be_bytes());
        out.extend((self.entries.len() as u16).to_be_bytes());
        out.extend_from_slice(&self.entries);
        out.extend(xxh3_64(&out).to_be_bytes());
        out.extend_from_slice(&self.values);
        out
    }

    /// Turns this into the next, empty segment.
    pub(super) fn advance(&mut self) {
        self.number += 1;
        self.entry_count = 0;
        self.entries.clear();
        self.values.clear();
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn fuzz_bit_flip_loses_the_key_list_or_one_value(
            pairs in vec((vec(any::<u8>(), 0..20), vec(any::<u8>(), 0..90)), 1..9),
            at: prop::sample::Index,
        ) {
            let mut segment = OpenSegment::new(7);
            pairs.iter().for_each(|(key, value)| _ = segment.push(0, 3, key, value));
            let mut bytes = segment.encode(2);
            let bit = at.index(bytes.len() * 8);
            bytes[bit / 8] ^= 1 << (bit % 8);
            let decoded = KeyList::decode(&bytes);
            prop_assert_eq!(decoded.is_some(), bit / 8 >= bytes.len() - segment.values.len());
            if let Some((list, values)) = decoded {
                let intact = Vec::from_iter(
                    list.entries().filter_map(|it| Some((it.key.to_vec(), it.verified_value(values)?.to_vec()))),
                );
                prop_assert!(intact.len() == pairs.len() - 1 && intact.iter().all(|pair| pairs.contains(pair)));
            }
        }

        #[test]
        fn fuzz_noise_contains_no_key_list(noise in vec(any::<u8>(), 0..200)) {
            prop_assert_eq!(KeyList::find_all(&[MAGIC, &noise[..]].concat()).count(), 0);
            prop_assert!(decode_entries(&noise).all(|entry| entry.verified_value(&noise).is_none()));
        }
    }
}
