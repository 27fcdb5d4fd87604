//! Replays the log at startup, by merging the entries that the last checkpoint does not include.

use bytes::Bytes;
use sojourn_model::internal::staged::DOT_RESERVATION;
use sojourn_model::session::{DecodeError, Session};

use super::data_loss::DataLoss;
use super::withheld::withhold;
use crate::engine::disk::corrupt_record_error;
use crate::engine::error::EngineError;
use crate::engine::log::{LogEntry, read_block};
use crate::engine::partition::{CacheLookup, LoadedRecord, PartitionState};
use crate::engine::remote::merge::{MergeOutcome, PendingRecordChange};
use crate::engine::shared::{EngineShared, SharedPartitionState};
use crate::store::StoreError;
use crate::store::keys::RecordKey;

impl EngineShared {
    /// Replays the log blocks whose numbers are in `blocks`, which restores the writes that were logged after
    /// the last checkpoint.
    pub(super) fn replay_log(
        &self,
        blocks: impl Iterator<Item = u64>,
        record_loss: Option<DataLoss>,
    ) -> Result<(), EngineError> {
        for number in blocks {
            let Some(block) = read_block(&*self.store, number)? else { continue };
            // A rebuild replays the whole log. Peers may have collected the tombstones that followed such old entries.
            let is_too_old = record_loss
                .is_some_and(|loss| loss.withholds(block.highest_timestamp >> 16, self.env.clock.wall_ms()));
            for entry in block.entries().map(|entry| entry.to_entry()) {
                let (partition, cell) = self.partition_cell_for_key(&entry.key)?;
                if is_too_old && entry.fragment == DOT_RESERVATION {
                    continue;
                }
                if is_too_old {
                    let key = RecordKey { partition, key: entry.key };
                    self.store.apply(withhold(
                        &*self.store,
                        key,
                        self.decode_logged_write(&entry, number)?,
                    )?)?;
                } else {
                    self.replay_entry(cell, &entry, number)?;
                }
            }
        }
        Ok(())
    }

    fn decode_logged_write(&self, entry: &LogEntry, block: u64) -> Result<Session, StoreError> {
        Session::decode(&entry.fragment, &self.decode_limits).map_err(|error| StoreError::Corrupt {
            place: format!("log block {block}"),
            detail: error.to_string(),
        })
    }

    fn replay_entry(
        &self,
        cell: &SharedPartitionState,
        entry: &LogEntry,
        block: u64,
    ) -> Result<(), EngineError> {
        self.with_partition_lock(cell, |state| {
            // Skip entries from before the partition was released. They are only waiting to be deleted.
            if state.queue_log_block_cleanup_if_obsolete(block) {
                return Ok(());
            }
            // Index the entry even if the checkpoint includes it, because peers may still need it for
            // catch-up.
            state.log_entry_locations.add_entry(entry.dot(), block);
            // A checkpoint writes the version vector and the records atomically, so the records already
            // contain every entry that the vector covers.
            if state.received_dots.contains(entry.dot()) {
                return Ok(());
            }
            state.received_dots.add(entry.dot());
            state.retain_block_until_checkpoint(block);
            if entry.fragment == DOT_RESERVATION {
                return Ok(());
            }
            let fragment = self.decode_logged_write(entry, block)?;
            if sojourn_model::injected_bug!(ReplayDropsRevocations) && fragment.body().is_none() {
                return Ok(());
            }
            if let Some(patch) = self.build_patch_for_replicated_write(state, &entry.key, &fragment) {
                self.apply_merge_patch(state, entry.key, patch, &fragment);
                return Ok(());
            }
            let old_state = self.load_record_for_entry(state, entry)?;
            match self.merge_into_encoded_record(old_state, fragment) {
                Ok(MergeOutcome::Changed(PendingRecordChange {
                    old_state,
                    new_state: merged,
                    is_new_state_incomplete,
                    changed_parts,
                    may_displace,
                    ..
                })) => {
                    // A copy that was ready has been carried over by a later entry of the log.
                    if let Some(old_state) = old_state.as_ref().filter(|_| may_displace) {
                        self.track_displaced_record(entry.key, old_state, &merged)?;
                    }
                    state.replace_record(
                        entry.key,
                        old_state.as_ref(),
                        Some(merged),
                        is_new_state_incomplete,
                        changed_parts,
                    );
                    Ok(())
                }
                Ok(
                    MergeOutcome::Unchanged | MergeOutcome::RetentionExpired | MergeOutcome::CacheMiss { .. },
                ) => Ok(()),
                // Only a postponed write is logged before its merge, and only a limit can reject it after its validation.
                Err(error @ DecodeError::TooLarge { .. }) => {
                    self.reject_logged_write(entry.key, &error);
                    Ok(())
                }
                Err(error) => Err(corrupt_record_error(error)),
            }
        })
    }

    /// Returns the current state of the record that `entry` changes, and loads it from the store if
    /// necessary. Blocks on disk I/O.
    fn load_record_for_entry(
        &self,
        state: &mut PartitionState,
        entry: &LogEntry,
    ) -> Result<Option<Bytes>, StoreError> {
        let mut loaded = None;
        loop {
            match state.look_up_record(&entry.key, loaded.as_ref()) {
                CacheLookup::Found(record) => return Ok(Some(record)),
                CacheLookup::Absent | CacheLookup::LostAwaitingRepair => return Ok(None),
                CacheLookup::CacheMiss { evictions_before_disk_read } => {
                    let read_outcome = self.read_stored_record(entry.key)?;
                    loaded = Some(LoadedRecord {
                        key: entry.key,
                        read_outcome,
                        eviction_count_before_read: evictions_before_disk_read,
                    });
                }
            }
        }
    }
}
