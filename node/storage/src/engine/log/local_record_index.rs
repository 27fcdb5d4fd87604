//! Tracks which log block contains each of this node's local records.

use std::collections::BTreeMap;

use bytes::Bytes;
use sojourn_model::session::Key;

use super::LogBlock;

/// The current records, each with the log block that contains it.
#[derive(Default)]
pub(in crate::engine) struct LocalRecords(BTreeMap<Key, (Bytes, u64)>);

impl LocalRecords {
    /// Call this for each stored block, in order.
    pub(in crate::engine) fn replay(&mut self, block: &LogBlock) {
        for entry in block.local_records() {
            self.update(entry.record_key, Bytes::copy_from_slice(entry.encoded_change), block.number);
        }
    }

    pub(in crate::engine) fn update(&mut self, id: Key, value: Bytes, block: u64) {
        if value.is_empty() {
            self.0.remove(&id);
        } else {
            self.0.insert(id, (value, block));
        }
    }

    /// Returns the records that are in blocks below `end`.
    pub(in crate::engine) fn before_block(&self, end: u64) -> Vec<(Key, Bytes)> {
        let records = self.0.iter().filter(|(_, (_, block))| *block < end);
        records.map(|(id, (value, _))| (*id, value.clone())).collect()
    }

    pub(in crate::engine) fn oldest_block(&self) -> Option<u64> {
        self.0.values().map(|(_, block)| *block).min()
    }
}
