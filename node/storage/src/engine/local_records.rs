//! Records that this node stores in its log for itself. Replication, the change feed and replay never see them.
//!
//! A crash keeps a prefix of the log, so such a record survives whenever a later write does, and it shares that write's
//! sync. The engine does not interpret them.

use std::collections::BTreeMap;

use bytes::Bytes;
use sojourn_model::session::Key;

use super::log::{LogBlock, LogEntryView};
use super::shared::EngineShared;
use super::{Engine, EngineError};

/// The current records, each with the log block that contains it.
#[derive(Default)]
pub(super) struct LocalRecords(BTreeMap<Key, (Bytes, u64)>);

impl LocalRecords {
    /// Call this for each stored block, in order.
    pub(super) fn replay(&mut self, block: &LogBlock) {
        for entry in block.local_records() {
            self.update(entry.record_key, Bytes::copy_from_slice(entry.encoded_change), block.number);
        }
    }

    fn update(&mut self, id: Key, value: Bytes, block: u64) {
        if value.is_empty() {
            self.0.remove(&id);
        } else {
            self.0.insert(id, (value, block));
        }
    }

    pub(super) fn oldest_block(&self) -> Option<u64> {
        self.0.values().map(|(_, block)| *block).min()
    }
}

impl Engine {
    /// Unstable. Replaces a local record, or deletes it if `value` is empty. Only data format 13 has such records.
    ///
    /// This applies no backpressure, so the caller must limit what it stores.
    #[doc(hidden)]
    pub fn put_local_record(&self, id: Key, value: Bytes) -> Result<(), EngineError> {
        self.shared.append_local_record(&mut self.shared.local_records.lock(), id, value)
    }

    /// Unstable. Returns all local records.
    #[doc(hidden)]
    #[must_use]
    pub fn local_records(&self) -> Vec<(Key, Bytes)> {
        self.shared.local_records.lock().0.iter().map(|(id, (value, _))| (*id, value.clone())).collect()
    }
}

impl EngineShared {
    fn append_local_record(
        &self,
        records: &mut LocalRecords,
        id: Key,
        value: Bytes,
    ) -> Result<(), EngineError> {
        let entry = LogEntryView::for_local_record(id, &value);
        self.write_pacing.replicated.add_logged_bytes(entry.memory_bytes());
        let block = self.log.append(entry, 0, u64::MAX)?;
        records.update(id, value, block);
        Ok(())
    }

    /// Logs the records again that are in blocks below `end`, so that those blocks can be deleted.
    pub(super) async fn move_local_records_before(&self, end: u64) -> Result<(), EngineError> {
        {
            let mut records = self.local_records.lock();
            let old = records.0.iter().filter(|(_, (_, block))| *block < end);
            let old: Vec<_> = old.map(|(id, (value, _))| (*id, value.clone())).collect();
            if old.is_empty() {
                return Ok(());
            }
            self.log.start_new_block();
            for (id, value) in old {
                self.append_local_record(&mut records, id, value)?;
            }
        }
        self.log.wait_until_synced(self.log.newest_block_number().unwrap_or_default()).await
    }
}
