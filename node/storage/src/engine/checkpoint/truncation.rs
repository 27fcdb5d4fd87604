//! Deletes the log blocks that exceed the size or age limit, unless crash recovery needs them.

use std::sync::Arc;

use crate::engine::error::EngineError;
use crate::engine::shared::EngineShared;

impl EngineShared {
    pub(in crate::engine) fn is_log_too_large(&self) -> bool {
        self.log.disk_and_unwritten_bytes().0 > self.log_capacity.lock().limit_bytes()
    }

    pub(in crate::engine) async fn truncate_log_if_too_large(self: &Arc<Self>) -> Result<(), EngineError> {
        if self.is_log_too_large() {
            self.truncate_log_before(0).await?;
        }
        Ok(())
    }

    /// Enforces the size limit, and deletes the entries of the blocks below `end`. Returns `false` if that has to wait
    /// for a checkpoint.
    pub(in crate::engine) async fn truncate_log_before(
        self: &Arc<Self>,
        end: u64,
    ) -> Result<bool, EngineError> {
        let _checkpoint_guard = self.checkpoint_lock.lock().await;
        self.truncate_log(end).await
    }

    /// Like [`Self::truncate_log_before`], for a caller that holds the checkpoint lock.
    pub(super) async fn truncate_log(self: &Arc<Self>, end: u64) -> Result<bool, EngineError> {
        let bytes_max = self.log_capacity.lock().limit_bytes();
        self.move_local_records_before(end.max(self.log.first_block_within(bytes_max))).await?;
        // Read this before inspecting the partitions. Entries that are appended in the meantime go into this
        // block or later ones, which are kept.
        let newest = self.log.newest_block_number().unwrap_or_default();
        let first_unsynced = self.log.first_unsynced_block();
        let oldest_needed = self
            .partition_states
            .iter()
            .filter_map(|cell| cell.state.lock().oldest_block_needed_for_recovery())
            .fold(newest.max(first_unsynced), u64::min);
        let (end, oldest_needed) = match end > 0 && sojourn_model::injected_bug!(PurgeOutrunsCheckpoint) {
            true => (first_unsynced, first_unsynced),
            false => (end, oldest_needed),
        };
        let oldest_kept = self.local_records.lock().oldest_block().unwrap_or(u64::MAX).min(oldest_needed);
        let possible_end = end.min(oldest_kept).min(first_unsynced);
        self.run_store_operation(move |shared| {
            shared.store.release_log_blocks_before(oldest_needed)?;
            let bytes_max = shared.update_log_limit();
            if let Some(first) = shared.log.truncate(&*shared.store, oldest_kept, possible_end, bytes_max)? {
                for cell in &shared.partition_states {
                    cell.state.lock().log_entry_locations.remove_entries_before_block(first);
                }
            }
            Ok(possible_end == end)
        })
        .await
    }
}
