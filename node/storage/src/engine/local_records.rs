//! Records that this node stores in its log for itself. Replication, the change feed and replay never see them.
//!
//! A crash keeps a prefix of the log, so such a record survives whenever a later write does, and it shares that write's
//! sync. The engine does not interpret them.

use bytes::Bytes;
use sojourn_model::session::Key;

use super::log::LogEntryView;
use super::log::local_record_index::LocalRecords;
use super::shared::EngineShared;
use super::{Engine, EngineError};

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
        self.shared.local_records.lock().before_block(u64::MAX)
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
            let old = records.before_block(end);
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
