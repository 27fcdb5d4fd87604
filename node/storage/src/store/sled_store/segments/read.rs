//! Looks up keys in the index, and reads their values from the segments.

use sled::IVec;

use super::format::{Entry, flag};
use super::index::Location;
use super::{SegmentLog, pages};
use crate::store::{StoreError, Tree};

/// The number of keys that a scan takes from the index under one lock.
const KEYS_PER_LOOKUP: usize = 256;

pub(in crate::store) enum StoredValue {
    Intact(Vec<u8>),
    Lost,
}

/// The segment that was read last, and its number.
pub(super) type LastSegment = Option<(u64, IVec)>;

impl SegmentLog {
    pub(in crate::store) fn get(&self, tree: Tree, key: &[u8]) -> Result<Option<StoredValue>, StoreError> {
        self.read_value(tree as u8, key, &mut None)
    }

    /// Returns up to `items_max` entries from `from` on, and below `to` if that is given.
    pub(in crate::store) fn scan(
        &self,
        tree: Tree,
        from: &[u8],
        to: Option<&[u8]>,
        items_max: usize,
    ) -> Result<Vec<(Vec<u8>, StoredValue)>, StoreError> {
        let mut entries = Vec::new();
        let mut from = from.to_vec();
        let mut last_segment = None;
        loop {
            let count = KEYS_PER_LOOKUP.min(items_max - entries.len());
            let mut keys = self.memory.read().index.keys(tree as u8, &from, to, count);
            let Some(last) = keys.last() else { return Ok(entries) };
            from = [last.as_slice(), &[0]].concat();
            let page_start = entries.len();
            // In this order, each segment is read only once.
            keys.sort_by_cached_key(|key| self.locate(tree as u8, key));
            for key in keys {
                entries
                    .extend(self.read_value(tree as u8, &key, &mut last_segment)?.map(|value| (key, value)));
            }
            entries[page_start..].sort_unstable_by(|one, other| one.0.cmp(&other.0));
        }
    }

    pub(in crate::store) fn last_key_before(&self, tree: Tree, to: &[u8]) -> Option<Vec<u8>> {
        self.memory.read().index.last_key_before(tree as u8, to)
    }

    pub(super) fn locate(&self, tree: u8, key: &[u8]) -> Option<Location> {
        self.memory.read().index.get(tree, key)
    }

    pub(super) fn read_value(
        &self,
        tree: u8,
        key: &[u8],
        last_segment: &mut LastSegment,
    ) -> Result<Option<StoredValue>, StoreError> {
        while let Some(location) = self.locate(tree, key) {
            match self.read_pieces(key, location, last_segment) {
                // Cleaning has moved the value since the lookup, and has deleted its segment.
                Err(_) if self.locate(tree, key) != Some(location) => {}
                result => return result.map(Some),
            }
        }
        Ok(None)
    }

    fn read_pieces(
        &self,
        key: &[u8],
        location: Location,
        last_segment: &mut LastSegment,
    ) -> Result<StoredValue, StoreError> {
        let mut value = Vec::with_capacity(location.value_bytes());
        // Returns whether another piece follows.
        let mut add_piece = |entry: Option<Entry<'_>>, values: &[u8]| {
            let entry = entry.filter(|entry| entry.key == key && !entry.has(flag::LOST))?;
            value.extend_from_slice(entry.verified_value(values)?);
            Some(entry.has(flag::HAS_NEXT_PIECE))
        };
        let mut number = location.segment(self.memory.read().open_segment.number);
        let mut position = usize::from(location.position());
        loop {
            let memory = self.memory.read();
            let has_next = if number == memory.open_segment.number {
                add_piece(memory.open_segment.entries().nth(position), &memory.open_segment.values)
            } else {
                drop(memory);
                let segment = match last_segment.take() {
                    Some((last, segment)) if last == number => segment,
                    _ => pages::read_segment(&self.database(), number)?.unwrap_or_default(),
                };
                let (list, values) =
                    pages::decode_segment(&last_segment.insert((number, segment)).1, number)?;
                add_piece(list.entries().nth(position), values)
            };
            match has_next {
                None => return Ok(StoredValue::Lost),
                Some(false) => return Ok(StoredValue::Intact(value)),
                Some(true) => number += 1,
            }
            position = 0;
        }
    }
}
