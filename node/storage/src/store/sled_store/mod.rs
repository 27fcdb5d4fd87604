//! The `Store` implementation that is based on sled 0.34.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `segments` | Packs all trees except the replication log into large sled values. Start here. |
//! | `maintenance` | Decides when to clean old segments. |
//! | `full_disk` | Makes writes wait for free space. |
//! | `purge` | Erases outdated values from the files. |
//! | `startup` | Opens the database, after creating, migrating or repairing it. |
//! | `recovery` | Verifies and repairs the database. |
//! | `migration` | Converts the databases of earlier releases. |
//! | `database`, `directory` | Wrap sled and the data directory. |
//!
//! The replication log is stored outside the database, in append-only files, because it is synced far more often.

mod batch_file;
mod database;
mod directory;
pub(crate) mod full_disk;
mod maintenance;
mod migration;
mod progress;
mod purge;
mod recovery;
mod segments;
mod startup;

#[cfg(test)]
mod tests;

use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;

use self::directory::{DataDirectory, DatabaseRole};
use self::full_disk::{DATABASE_FREE_BYTES_MIN, LOG_FREE_BYTES_MIN};
use self::maintenance::MaintenanceState;
pub use self::maintenance::{MaintenanceProgress, should_compact};
use self::recovery::identity;
use self::recovery::log_range::LogRangeFile;
use self::segments::{SegmentLog, SegmentWriter, StoredValue};
use super::keys::{FormatVersion, StoreMetadataValue};
use super::log_files::LogFiles;
use super::space::DiskSpace;
use super::{Batch, BatchParts, KeyValuePair, PurgeProgress, Store, StoreConfig, StoreError, Tree};

/// How long a measurement of the disk space waits. Checkpoints measure it too, and must not wait for a slow deletion.
const MAINTENANCE_STEP_WAIT: Duration = Duration::from_secs(1);

/// A persistent store in one data directory, based on sled.
///
/// Writes run one at a time, and reads do not wait for them. After a failed write or sync, or once the database turns
/// out to be corrupt, only the log is writable until the store is reopened.
pub struct SledStore {
    config: StoreConfig,
    // Lock this before the segments' writer.
    maintenance: Mutex<MaintenanceState>,
    segments: SegmentLog,
    /// Changes only while the segments' writer is locked.
    has_unsaved_identity: AtomicBool,
    database_failure: OnceLock<StoreError>,
    log_failure: OnceLock<StoreError>,
    has_had_free_space: AtomicBool,
    compaction_count: AtomicU64,
    log_files: LogFiles,
    log_range: Mutex<LogRangeFile>,
    // This field is dropped last, so that the directory stays locked until the database is closed.
    directory: DataDirectory,
}

/// A store's disk usage and compaction statistics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreUsage {
    /// The disk space that the store uses, in bytes.
    pub disk_bytes: u64,
    /// The total size of the current keys and values, in bytes, without the space that a compaction could
    /// reclaim. It is always known.
    pub live_bytes: Option<u64>,
    /// The number of compactions that have finished since the store was opened.
    pub compactions: u64,
    /// Whether a compaction is in progress.
    pub compacting: bool,
}

impl SledStore {
    /// Opens the store in `path`, or creates one if the directory is empty or missing. Migrates the data of an
    /// earlier release, and repairs a corrupt database.
    ///
    /// Returns an `Unusable` error if another process has the store open, or if the directory contains
    /// something other than a store. Returns a `Corrupt` error if the database cannot be repaired.
    pub fn open(path: impl AsRef<Path>, config: StoreConfig) -> Result<Arc<Self>, StoreError> {
        config.validate()?;
        let directory = DataDirectory::open(path.as_ref())?;
        let segments = startup::open_database(&directory, config.cache_bytes)?;
        identity::save(&directory.path, &segments)?;
        let log_files = LogFiles::open(&directory.log_path())?;
        let store = Self {
            config,
            maintenance: Mutex::default(),
            segments,
            has_unsaved_identity: AtomicBool::new(false),
            database_failure: OnceLock::new(),
            log_failure: OnceLock::new(),
            has_had_free_space: AtomicBool::new(false),
            compaction_count: AtomicU64::new(0),
            log_range: Mutex::new(LogRangeFile::open(&directory.path, log_files.end())?),
            log_files,
            directory,
        };
        store.copy_format_to_directory()?;
        Ok(Arc::new(store))
    }

    fn copy_format_to_directory(&self) -> Result<(), StoreError> {
        match FormatVersion::get(self) {
            Ok(Some(FormatVersion(format))) => self.directory.require_format(format),
            Err(error) if error.is_disk_failure() => Err(error),
            // The store accepts any value under this key. The format check reports a malformed one.
            Ok(None) | Err(_) => Ok(()),
        }
    }

    /// Returns the store's disk usage, for metrics and status reports.
    pub fn usage(&self) -> Result<StoreUsage, StoreError> {
        Ok(StoreUsage {
            disk_bytes: self.disk_bytes()?,
            live_bytes: Some(self.segments.live_bytes() + self.log_files.total_bytes()),
            compactions: self.compactions(),
            compacting: self.maintenance.try_lock().is_none_or(|state| state.round.is_some()),
        })
    }

    /// Runs `work` as the only writer of the database. If it fails, a batch may be incomplete, so no other may follow.
    fn write<T>(
        &self,
        work: impl FnOnce(&mut SegmentWriter<'_>) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        self.wait_for_free_space(DATABASE_FREE_BYTES_MIN);
        let mut writer = self.segments.writer();
        self.check_health()?;
        work(&mut writer).map_err(|error| self.fail_database(error))
    }

    /// The log stays writable after any failure, so that acknowledged writes still reach the disk.
    fn write_log(&self, work: impl FnOnce(&LogFiles) -> Result<(), StoreError>) -> Result<(), StoreError> {
        work(&self.log_files).inspect_err(|error| drop(self.log_failure.set(error.clone())))
    }

    /// Stops all writes to the database. Corruption becomes a disk failure, after which the node restarts itself.
    fn fail_database(&self, error: StoreError) -> StoreError {
        let fail = || {
            if error.is_disk_failure() {
                return error;
            }
            let failure =
                StoreError::Io { doing: "reading", detail: format!("{error}; a restart repairs it") };
            self.directory.set_database_aside(&error).err().unwrap_or(failure)
        };
        self.database_failure.get_or_init(fail).clone()
    }

    fn on_read_error(&self, error: StoreError) -> StoreError {
        if error.is_disk_failure() { error } else { self.fail_database(error) }
    }
}

fn require_intact(tree: Tree, value: StoredValue) -> Result<Vec<u8>, StoreError> {
    match value {
        StoredValue::Intact(value) => Ok(value),
        StoredValue::Lost => Err(StoreError::Corrupt {
            place: format!("the tree {tree:?}"),
            detail: "checksum mismatch".to_owned(),
        }),
    }
}

impl Store for SledStore {
    fn get(&self, tree: Tree, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        if tree == Tree::Log {
            return self.log_files.get(key);
        }
        let value = self.segments.get(tree, key).map_err(|error| self.on_read_error(error))?;
        value.map(|value| require_intact(tree, value)).transpose()
    }

    fn apply(&self, batch: Batch) -> Result<(), StoreError> {
        if batch.is_log_batch()? {
            if batch.changes.iter().any(|(.., block)| block.is_some()) {
                self.wait_for_free_space(LOG_FREE_BYTES_MIN);
            }
            return self.write_log(|log| log.apply(batch));
        }
        self.apply_in_parts(&mut std::iter::once(Ok(batch)), &mut || ())
    }

    fn apply_in_parts(&self, parts: BatchParts<'_>, on_readable: &mut dyn FnMut()) -> Result<(), StoreError> {
        self.write(|writer| {
            for part in parts {
                let part = part?;
                if part.changes.iter().any(|(tree, ..)| identity::TREES.contains(tree)) {
                    self.has_unsaved_identity.store(true, Ordering::Relaxed);
                }
                self.wait_for_free_space(DATABASE_FREE_BYTES_MIN);
                writer.extend_batch(part)?;
                on_readable();
            }
            writer.end_batch();
            Ok(())
        })
    }

    fn scan(
        &self,
        tree: Tree,
        from: &[u8],
        to: &[u8],
        items_max: usize,
    ) -> Result<Vec<KeyValuePair>, StoreError> {
        if tree == Tree::Log {
            return self.log_files.scan(from, to, items_max);
        }
        let entries =
            self.segments.scan(tree, from, Some(to), items_max).map_err(|error| self.on_read_error(error))?;
        entries.into_iter().map(|(key, value)| Ok((key, require_intact(tree, value)?))).collect()
    }

    fn last_before(&self, tree: Tree, to: &[u8]) -> Result<Option<KeyValuePair>, StoreError> {
        if tree == Tree::Log {
            return self.log_files.read_last_block_before_key(to);
        }
        while let Some(key) = self.segments.last_key_before(tree, to) {
            if let Some(value) = self.get(tree, &key)? {
                return Ok(Some((key, value)));
            }
        }
        Ok(None)
    }

    fn sync(&self) -> Result<(), StoreError> {
        self.write(|writer| {
            writer.sync(&self.directory.database_path(DatabaseRole::Current))?;
            if self.has_unsaved_identity.swap(false, Ordering::Relaxed) {
                identity::save(&self.directory.path, &self.segments)?;
                self.copy_format_to_directory()?;
            }
            Ok(())
        })
    }

    fn sync_log(&self) -> Result<(), StoreError> {
        self.write_log(|log| {
            let end = log.end();
            log.sync()?;
            self.log_range.lock().advance_end(end)
        })
    }

    fn required_log_blocks(&self) -> Range<u64> {
        self.log_range.lock().blocks.clone()
    }

    fn release_log_blocks_before(&self, block: u64) -> Result<(), StoreError> {
        self.write_log(|_| self.log_range.lock().advance_start(block))
    }

    fn disk_bytes(&self) -> Result<u64, StoreError> {
        self.directory.total_bytes()
    }

    fn space(&self) -> Result<Option<DiskSpace>, StoreError> {
        // A maintenance step may delete a database. That would look like a full disk until it has finished.
        let between_steps = self.maintenance.try_lock_for(MAINTENANCE_STEP_WAIT);
        between_steps.map(|_state| self.measure_space()).transpose()
    }

    fn free_bytes(&self) -> Result<Option<u64>, StoreError> {
        self.directory.free_bytes().map(Some)
    }

    fn compactions(&self) -> u64 {
        self.compaction_count.load(Ordering::Relaxed)
    }

    fn check_health(&self) -> Result<(), StoreError> {
        self.database_failure.get().or(self.log_failure.get()).cloned().map_or(Ok(()), Err)
    }

    fn purge_log(&self) -> Result<(), StoreError> {
        self.write_log(LogFiles::erase_dead_blocks)
    }

    fn purge_position(&self) -> Result<u64, StoreError> {
        self.write(|writer| {
            writer.sync(&self.directory.database_path(DatabaseRole::Current))?;
            Ok(writer.open_segment_number())
        })
    }

    fn purge_before(&self, position: u64) -> Result<PurgeProgress, StoreError> {
        self.run_purge_step(position)
    }

    fn corrupt_database_count(&self) -> Result<u64, StoreError> {
        Ok(self.directory.archive_numbers()?.len() as u64)
    }
}

impl Drop for SledStore {
    fn drop(&mut self) {
        if let Err(error) = self.sync_log().and_then(|()| self.sync()) {
            sojourn_base::warn!(%error, "the store was not closed cleanly");
        }
    }
}
