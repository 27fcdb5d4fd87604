//! Reclaims disk space by copying the live data into a new database and then swapping the two.
//!
//! sled never shrinks its file. The copy advances in key order, in small steps that each take the writer
//! lock. A write behind the copy's cursor goes to both databases, and a write ahead of it is copied later. At
//! the end of the pass, both databases have the same contents, and the swap is a single rename. After a crash
//! at any point, `CURRENT` names a complete database.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use sojourn_base::env::Environment;
use tokio_util::sync::CancellationToken;

use super::super::StoreError;
use super::database::SledDatabase;
use super::layout::{KEY_UPPER_BOUND, SledWritePlan, entry_size_bytes};
use super::usage::ScanCursor;
use super::{SledStore, StoreConfig, WriterState};

/// Compaction is postponed if the stored data shrank by more than 1/N since the previous check, where N is
/// this value. This avoids copying data that is about to be deleted.
const RAPID_SHRINK_THRESHOLD_DIVISOR: u64 = 50;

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
/// `compacted_disk_bytes` is the size on disk that a compaction is expected to produce, based on the last
/// one. `disk_bytes` must exceed it by 50%, so that data that compacts poorly is not copied repeatedly.
#[must_use]
pub fn should_compact(
    disk_bytes: u64,
    live_bytes: u64,
    compacted_disk_bytes: u64,
    config: &StoreConfig,
) -> bool {
    disk_bytes >= config.compaction_bytes_min
        && disk_bytes as f64 > live_bytes as f64 * config.compaction_ratio_max
        && disk_bytes as f64 > compacted_disk_bytes as f64 * 1.5
}

/// The input and output sizes of the most recent compaction: the live data that it started with, and the
/// database that it produced. Both are 0 until a compaction has run since startup.
#[derive(Clone, Copy, Default)]
pub(super) struct CompactionSizes {
    /// The total size of the keys and values when the compaction began, in bytes. It is measured at the start
    /// because data that is deleted during the compaction may already have been copied to the new database.
    live_bytes_at_start: u64,
    /// The size of the compacted database on disk, in bytes.
    compacted_disk_bytes: u64,
}

impl CompactionSizes {
    /// Estimates the database's size on disk after a new compaction, given `live_bytes` of keys and values.
    /// The estimate is the size that the last compaction produced, reduced in proportion if there is less
    /// data now.
    fn estimate_compacted_disk_bytes(self, live_bytes: u64) -> u64 {
        let share = u128::from(self.compacted_disk_bytes) * u128::from(live_bytes);
        let share =
            share.checked_div(self.live_bytes_at_start.into()).and_then(|bytes| u64::try_from(bytes).ok());
        share.map_or(self.compacted_disk_bytes, |bytes| bytes.min(self.compacted_disk_bytes))
    }
}

/// A compaction that is copying data into a new database.
pub(super) struct ActiveCompaction {
    target_database: Arc<SledDatabase>,
    copy_cursor: ScanCursor,
    /// The total size of the keys and values when the compaction began, in bytes, or 0 if they had not been
    /// counted yet.
    live_bytes_at_start: u64,
}

impl ActiveCompaction {
    /// Applies a batch's changes to the new database, but only for keys that the compaction has already
    /// copied. The other keys are copied later, with their new values.
    pub(super) fn apply_batch_to_copied_keys(&self, plan: &SledWritePlan) -> Result<(), StoreError> {
        self.target_database
            .apply(plan.sled_writes().filter(|(key, _)| self.copy_cursor.has_scanned_key(key)))
    }

    fn copy_next_page(
        &mut self,
        source: &SledDatabase,
        from: Vec<u8>,
        bytes_max: u64,
    ) -> Result<(), StoreError> {
        let step = ScanPage::read(source, from, bytes_max)?;
        self.target_database.apply(step.entries.iter().map(|(key, value)| (&key[..], Some(&value[..]))))?;
        self.copy_cursor = step.next_cursor;
        Ok(())
    }
}

impl SledStore {
    /// Performs one step of disk maintenance. The first steps after startup measure the size of the stored
    /// data. Later steps compact the database when needed. Blocks on disk I/O.
    pub fn run_maintenance_step(&self) -> Result<MaintenanceProgress, StoreError> {
        let _maintenance_guard = self.maintenance_lock.lock();
        {
            let mut writer = self.writer_state.lock();
            self.check_no_earlier_write_error()?;
            if writer.active_compaction.is_none() {
                let Some(live_bytes) = writer.live_byte_counter.total_bytes() else {
                    return self.count_live_bytes_in_next_page(&mut writer);
                };
                // Delete the copy that an aborted compaction may have left behind.
                self.directory.remove_stale_databases()?;
                // While many sessions are expiring, a compaction would copy data that is about to be deleted.
                // The delay is finite, because the live data cannot keep shrinking by a fixed share forever.
                let before = std::mem::replace(&mut writer.live_bytes_at_last_compaction_check, live_bytes);
                let is_shrinking =
                    before.saturating_sub(live_bytes) > before / RAPID_SHRINK_THRESHOLD_DIVISOR;
                let compacted = writer.last_compaction_sizes.estimate_compacted_disk_bytes(live_bytes);
                if is_shrinking
                    || !should_compact(self.database_bytes()?, live_bytes, compacted, &self.config)
                {
                    return Ok(MaintenanceProgress::Idle);
                }
                self.begin_compaction(&mut writer)?;
            }
        }
        self.advance_compaction()
    }

    /// Runs a full compaction now, regardless of the configured thresholds. Reads and writes continue
    /// concurrently.
    pub fn compact(&self) -> Result<(), StoreError> {
        let _maintenance_guard = self.maintenance_lock.lock();
        {
            let mut writer = self.writer_state.lock();
            self.check_no_earlier_write_error()?;
            if writer.active_compaction.is_none() {
                self.begin_compaction(&mut writer)?;
            }
        }
        loop {
            match self.advance_compaction()? {
                MaintenanceProgress::Working => {}
                MaintenanceProgress::Compacted => return Ok(()),
                MaintenanceProgress::Idle => {
                    let detail = "a write to the new database failed".to_owned();
                    return Err(StoreError::Io { doing: "compacting", detail });
                }
            }
        }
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
                        sojourn_base::info!("disk compaction finished")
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

    fn count_live_bytes_in_next_page(
        &self,
        writer: &mut WriterState,
    ) -> Result<MaintenanceProgress, StoreError> {
        let Some(from) = writer.live_byte_counter.resume_key() else { return Ok(MaintenanceProgress::Idle) };
        let step = ScanPage::read(&self.database.read(), from, self.config.compaction_step_bytes)?;
        writer.live_byte_counter.add_scanned_bytes(step.total_bytes, step.next_cursor);
        Ok(MaintenanceProgress::Working)
    }

    pub(super) fn begin_compaction(&self, writer: &mut WriterState) -> Result<(), StoreError> {
        sojourn_base::info!("starting disk compaction");
        let target_database = Arc::new(SledDatabase::open(
            &self.directory.prepare_compaction_target_path()?,
            self.config.cache_bytes,
        )?);
        let live_bytes_at_start = writer.live_byte_counter.total_bytes().unwrap_or_default();
        writer.active_compaction = Some(ActiveCompaction {
            target_database,
            live_bytes_at_start,
            copy_cursor: ScanCursor::NotStarted,
        });
        Ok(())
    }

    /// Copies the next page of entries to the new database, or switches to that database if the copy is
    /// complete. A failure aborts the compaction.
    fn advance_compaction(&self) -> Result<MaintenanceProgress, StoreError> {
        let (target, live_bytes_at_start) = {
            let mut writer = self.writer_state.lock();
            let Some(mut copying) = writer.active_compaction.take() else {
                return Ok(MaintenanceProgress::Idle);
            };
            if let Some(from) = copying.copy_cursor.resume_key() {
                copying.copy_next_page(&self.database.read(), from, self.config.compaction_step_bytes)?;
                writer.active_compaction = Some(copying);
                return Ok(MaintenanceProgress::Working);
            }
            let copied = (Arc::clone(&copying.target_database), copying.live_bytes_at_start);
            writer.active_compaction = Some(copying);
            copied
        };
        // Sync most of the copy without blocking writers, so that the swap has little left to sync.
        let synced = target.sync();
        drop(target);
        let old = {
            let mut writer = self.writer_state.lock();
            let target =
                writer.active_compaction.take().and_then(|copying| Arc::into_inner(copying.target_database));
            synced?;
            let Some(target) = target else { return Ok(MaintenanceProgress::Idle) };
            self.swap_database(target)?
        };
        // Close and delete the old database after releasing the writer lock, so that writers are not blocked.
        drop(old);
        self.directory.remove_stale_databases()?;
        self.compaction_count.fetch_add(1, Ordering::Relaxed);
        self.writer_state.lock().last_compaction_sizes =
            CompactionSizes { live_bytes_at_start, compacted_disk_bytes: self.database_bytes()? };
        Ok(MaintenanceProgress::Compacted)
    }

    /// Replaces the current database with the compacted database `target`, and returns the old one.
    fn swap_database(&self, target: SledDatabase) -> Result<SledDatabase, StoreError> {
        target.sync()?;
        let mut current = self.database.write();
        // If this fails, it is unknown which database a restart will open, so the whole store is marked as
        // failed.
        self.mark_failed_on_error(self.directory.switch_to_compacted_database())?;
        Ok(std::mem::replace(&mut *current, target))
    }
}

/// The entries that one maintenance step reads from the database.
struct ScanPage {
    entries: Vec<(sled::IVec, sled::IVec)>,
    total_bytes: u64,
    next_cursor: ScanCursor,
}

impl ScanPage {
    fn read(database: &SledDatabase, from: Vec<u8>, bytes_max: u64) -> Result<Self, StoreError> {
        let mut step = Self { entries: Vec::new(), total_bytes: 0, next_cursor: ScanCursor::Finished };
        for entry in database.range(from, KEY_UPPER_BOUND.to_vec()) {
            let (key, value) = entry?;
            step.total_bytes += entry_size_bytes(&key, value.len());
            let last = key.to_vec();
            step.entries.push((key, value));
            if step.total_bytes >= bytes_max {
                step.next_cursor = ScanCursor::ScannedThrough(last);
                break;
            }
        }
        Ok(step)
    }
}
