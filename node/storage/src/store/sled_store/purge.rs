//! Erases outdated values from the database's files.
//!
//! Cleaning removes them from the segments, but sled keeps deleted segments in its free space. The remaining segments
//! therefore move to a new database afterward. After a restart, the cleaning continues and the move starts over.

use super::SledStore;
use super::directory::DatabaseRole;
use super::maintenance::MaintenanceState;
use super::maintenance::PurgeStage;
use super::segments::CleaningRound;
use crate::store::{PurgeProgress, Store, StoreError};

/// A purge deletes its copy and waits if the disk has less free space than this.
const FREE_BYTES_MIN: u64 = 32 << 20;

impl SledStore {
    pub(super) fn run_purge_step(&self, end: u64) -> Result<PurgeProgress, StoreError> {
        self.check_health()?;
        self.advance_purge(&mut self.maintenance.lock(), end).map_err(|error| self.fail_database(error))
    }

    fn advance_purge(&self, state: &mut MaintenanceState, end: u64) -> Result<PurgeProgress, StoreError> {
        let free_bytes = self.directory.free_bytes()?;
        if free_bytes < FREE_BYTES_MIN {
            state.purge = None;
            self.cancel_relocation(state)?;
        }
        match state.purge.take() {
            None => {
                let needed_bytes = space_for_copy(self.segments.live_bytes());
                if free_bytes < needed_bytes {
                    return Ok(PurgeProgress::NeedsSpace(needed_bytes));
                }
                self.cancel_relocation(state)?;
                state.round = None;
                state.purge = Some(PurgeStage::Cleaning(CleaningRound::up_to(&self.segments.writer(), end)));
            }
            Some(PurgeStage::Cleaning(mut round)) => {
                let path = self.directory.database_path(DatabaseRole::Current);
                if !self.write(|writer| round.step(writer, &path, self.config.compaction_step_bytes))? {
                    state.purge = Some(PurgeStage::Cleaning(round));
                    return Ok(PurgeProgress::Working);
                }
                // The copy also contains the values that have become outdated since `end`.
                let needed_bytes = space_for_copy(self.segments.writer().stored_bytes());
                if free_bytes < needed_bytes {
                    return Ok(PurgeProgress::NeedsSpace(needed_bytes));
                }
                state.purge = Some(PurgeStage::Moving);
            }
            Some(PurgeStage::Moving) => {
                if self.advance_relocation(state)? {
                    return Ok(PurgeProgress::Finished);
                }
                state.purge = Some(PurgeStage::Moving);
            }
        }
        Ok(PurgeProgress::Working)
    }
}

/// Includes room for sled's overhead and for concurrent writes, so that a copy rarely has to be abandoned.
fn space_for_copy(bytes: u64) -> u64 {
    bytes + bytes / 4 + 2 * FREE_BYTES_MIN
}
