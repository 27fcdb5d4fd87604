//! Decides when to clean the segments, and does so in the background. Settings and metrics call this compaction.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use sojourn_base::env::Environment;
use tokio_util::sync::CancellationToken;

use super::directory::DatabaseRole;
use super::segments::{CleaningRound, Relocation, SegmentWriter};
use super::{SledStore, StoreConfig};
use crate::store::files::remove_if_present;
use crate::store::space::DiskSpace;
use crate::store::{Store, StoreError};

/// A compaction shrinks the segments to this share of the size at which the next one starts.
const TARGET_SHARE_OF_LIMIT: f64 = 0.9;
/// How far the database must exceed its compacted size, so that data that compacts poorly is not copied repeatedly.
const GROWTH_SINCE_COMPACTION_MIN: f64 = 1.5;

/// From this disk usage, outdated data may take only the disk's size divided by `SCARCE_SPACE_WASTE_DIVISOR`.
const SCARCE_SPACE_PERCENT: u32 = 70;
const SCARCE_SPACE_WASTE_DIVISOR: u64 = 20;

/// The unused space that sled's file may have, in addition to as much as the segments use.
const UNUSED_FILE_BYTES_MAX: u64 = 16 << 20;

/// The result of one step of background disk maintenance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MaintenanceProgress {
    /// No maintenance is needed at the moment.
    Idle,
    /// A step was completed, and more steps remain.
    Working,
    /// A compaction has just finished.
    Compacted,
}

/// Returns whether the database wastes enough disk space to justify a compaction. `disk_bytes` is its size on
/// disk, and `live_bytes` is the size of its current keys and values.
///
/// `compacted_disk_bytes` is the expected size on disk without any outdated data. `disk_bytes` must exceed it by 50%.
#[must_use]
pub fn should_compact(
    disk_bytes: u64,
    live_bytes: u64,
    compacted_disk_bytes: u64,
    config: &StoreConfig,
) -> bool {
    disk_bytes >= config.compaction_bytes_min
        && disk_bytes as f64 > size_limit(live_bytes, compacted_disk_bytes, config)
}

fn size_limit(live_bytes: u64, compacted_disk_bytes: u64, config: &StoreConfig) -> f64 {
    (live_bytes as f64 * config.compaction_ratio_max)
        .max(compacted_disk_bytes as f64 * GROWTH_SINCE_COMPACTION_MIN)
}

#[derive(Default)]
pub(super) struct MaintenanceState {
    pub(super) round: Option<CleaningRound>,
    relocation: Option<Relocation>,
    /// How far the segments exceeded the live data after the last compaction for scarce space. It can free no more.
    overhead_bytes: u64,
    /// Other maintenance waits for a purge, which also compacts and shrinks the database.
    pub(super) purge: Option<PurgeStage>,
}

impl SledStore {
    /// Performs one step of a compaction, if one is needed. Blocks on disk I/O.
    pub fn run_maintenance_step(&self) -> Result<MaintenanceProgress, StoreError> {
        let mut state = self.maintenance.lock();
        if state.purge.is_some() {
            return Ok(MaintenanceProgress::Idle);
        }
        if state.round.is_none() {
            state.round = self.write(|writer| Ok(self.plan_round(writer)))?;
        }
        if state.round.is_none() {
            state.round = self.plan_round_for_scarce_space(&mut state.overhead_bytes);
        }
        if state.round.is_none() {
            return self.shrink_file(&mut state).map_err(|error| self.fail_database(error));
        }
        self.advance_round(&mut state)
    }

    /// Runs a full compaction now, regardless of the configured thresholds. Reads and writes continue
    /// concurrently.
    pub fn compact(&self) -> Result<(), StoreError> {
        let mut state = self.maintenance.lock();
        // This cancels the copy of a purge, which then starts over.
        state.purge = None;
        state.round = Some(CleaningRound::new(&self.segments.writer(), 0));
        while self.advance_round(&mut state)? == MaintenanceProgress::Working {}
        Ok(())
    }

    /// The caller holds the maintenance lock.
    pub(super) fn measure_space(&self) -> Result<DiskSpace, StoreError> {
        let stored_bytes = self.segments.writer().stored_bytes();
        // sled cannot fill its extents completely.
        let reusable_bytes = self.segments.file_bytes()?.saturating_sub(stored_bytes + stored_bytes / 4);
        // A copy starts only if it fits.
        let copy_bytes = self.directory.database_bytes(DatabaseRole::Unfinished);
        Ok(DiskSpace::new(self.disk_bytes()?, copy_bytes, reusable_bytes, self.directory.free_bytes()?))
    }

    fn plan_round(&self, writer: &SegmentWriter<'_>) -> Option<CleaningRound> {
        let live_bytes = self.segments.live_bytes();
        // sled adds about a sixth, and a nearly empty log still has a few segments.
        let compacted_bytes = live_bytes + live_bytes / 6 + (64 << 10);
        let target_bytes = size_limit(live_bytes, compacted_bytes, &self.config) * TARGET_SHARE_OF_LIMIT;
        let is_due = should_compact(writer.stored_bytes(), live_bytes, compacted_bytes, &self.config);
        is_due.then(|| CleaningRound::new(writer, target_bytes as u64))
    }

    fn plan_round_for_scarce_space(&self, overhead_bytes: &mut u64) -> Option<CleaningRound> {
        let space = self.measure_space().ok()?;
        let writer = self.segments.writer();
        let excess_bytes = writer.stored_bytes().saturating_sub(self.segments.live_bytes());
        *overhead_bytes = excess_bytes.min(*overhead_bytes);
        let is_due = space.used_percent() >= SCARCE_SPACE_PERCENT
            && excess_bytes - *overhead_bytes > space.capacity_bytes / SCARCE_SPACE_WASTE_DIVISOR;
        is_due.then(|| {
            // The next call lowers this to the round's result.
            *overhead_bytes = excess_bytes;
            CleaningRound::new(&writer, 0)
        })
    }

    /// Returns space to the file system after most of the data was deleted.
    fn shrink_file(&self, state: &mut MaintenanceState) -> Result<MaintenanceProgress, StoreError> {
        let bytes_max = 2 * self.segments.writer().stored_bytes() + UNUSED_FILE_BYTES_MAX;
        // The copy must not fill the disk.
        if self.segments.file_bytes()? <= bytes_max.max(self.config.compaction_bytes_min)
            || state.relocation.is_none() && self.directory.free_bytes()? < bytes_max
        {
            return self.cancel_relocation(state).map(|()| MaintenanceProgress::Idle);
        }
        self.advance_relocation(state).map(|_| MaintenanceProgress::Working)
    }

    /// Starts or continues the move to a new database, and returns whether it has finished.
    pub(super) fn advance_relocation(&self, state: &mut MaintenanceState) -> Result<bool, StoreError> {
        let replaced = self.write(|writer| {
            let start = || Relocation::start(writer, &self.directory, self.config.cache_bytes);
            let mut relocation = state.relocation.take().map_or_else(start, Ok)?;
            let replaced = relocation.step(writer, &self.directory, self.config.compaction_step_bytes)?;
            // After a failed rename, the next start needs the new database, so it must not be canceled.
            state.relocation = replaced.is_none().then_some(relocation);
            Ok(replaced)
        })?;
        let Some(replaced) = replaced else { return Ok(false) };
        replaced.delete(&self.directory).map(|()| true)
    }

    pub(super) fn cancel_relocation(&self, state: &mut MaintenanceState) -> Result<(), StoreError> {
        if state.relocation.take().is_some() {
            remove_if_present(&self.directory.database_path(DatabaseRole::Unfinished))?;
        }
        Ok(())
    }

    fn advance_round(&self, state: &mut MaintenanceState) -> Result<MaintenanceProgress, StoreError> {
        self.write(|_| self.cancel_relocation(state))?;
        let Some(round) = &mut state.round else { return Ok(MaintenanceProgress::Idle) };
        let path = self.directory.database_path(DatabaseRole::Current);
        if !self.write(|writer| round.step(writer, &path, self.config.compaction_step_bytes))? {
            return Ok(MaintenanceProgress::Working);
        }
        state.round = None;
        self.compaction_count.fetch_add(1, Ordering::Relaxed);
        Ok(MaintenanceProgress::Compacted)
    }

    /// Starts a background task that performs disk maintenance until the store is dropped.
    pub fn start_maintenance(self: &Arc<Self>, environment: &Environment) {
        // A weak reference lets the store be dropped while this task is still running.
        let store = Arc::downgrade(self);
        let interval = Duration::from_millis(self.config.compaction_check_interval_ms);
        let spawn = environment.spawn.clone();
        let task = async move {
            loop {
                let (done, outcome) = tokio::sync::oneshot::channel();
                let store = Weak::clone(&store);
                spawn.blocking(Box::new(move || {
                    let _ = done.send(store.upgrade().map(|store| store.run_maintenance_step()));
                }));
                match outcome.await {
                    Ok(Some(Ok(MaintenanceProgress::Working))) => tokio::task::yield_now().await,
                    Ok(Some(Ok(MaintenanceProgress::Compacted))) => {
                        sojourn_base::debug!("disk compaction finished")
                    }
                    Ok(Some(Ok(MaintenanceProgress::Idle))) => tokio::time::sleep(interval).await,
                    Ok(Some(Err(error))) => {
                        sojourn_base::error!(%error, "disk maintenance failed");
                        tokio::time::sleep(interval).await;
                    }
                    Ok(None) | Err(_) => return,
                }
            }
        };
        // The task ends normally only once the store is dropped, when no node is left to report it.
        environment.spawn.spawn_worker("disk upkeep", CancellationToken::new(), Box::pin(task));
    }
}

pub(super) enum PurgeStage {
    Cleaning(CleaningRound),
    Moving,
}
