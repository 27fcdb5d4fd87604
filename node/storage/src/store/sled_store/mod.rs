//! The `Store` implementation that is based on sled 0.34.
//!
//! All trees share one sled tree and are distinguished by the first key byte, so that one sled batch can span
//! them. The submodules add what sled lacks: durability across power loss (`database`), large values without
//! blob files (`layout`), an exclusive directory lock (`directory`) and reclaiming disk space (`compaction`).
//!
//! The log is stored outside the database, in append-only files. Every write goes to the log, and sled would
//! write each one to disk several times.

mod compaction;
mod database;
mod directory;
mod large_batch;
mod layout;
mod log_migration;
mod usage;

#[cfg(test)]
mod tests;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};

use compaction::{ActiveCompaction, CompactionSizes};
pub use compaction::{MaintenanceProgress, should_compact};

use database::SledDatabase;
use directory::DataDirectory;
use layout::SledWritePlan;
use usage::LiveByteCounter;

use super::log_files::LogFiles;
use super::{Batch, KeyValuePair, Store, StoreConfig, StoreError, Tree};

/// The number of syncs after startup that always update the `SYNCED` file. Later, only one in
/// `SAVE_BATCH_NUMBER_EVERY_N_SYNCS` syncs updates it. The file stores the number of the last synced batch,
/// which is used to detect lost data.
const INITIAL_SYNCS_TO_RECORD_IN_FILE: u64 = 8;
const SAVE_BATCH_NUMBER_EVERY_N_SYNCS: u64 = 256;

/// A persistent store in one data directory, based on sled.
///
/// Writes run one at a time. Reads normally do not wait, except briefly when a compaction switches to the new
/// database. After a write or sync fails, the disk's state is unknown, so all later writes and syncs fail
/// until the store is reopened.
pub struct SledStore {
    config: StoreConfig,
    // Lock order: `maintenance_lock`, `writer_state`, `database`.
    maintenance_lock: Mutex<()>,
    writer_state: Mutex<WriterState>,
    database: RwLock<SledDatabase>,
    first_write_error: Mutex<Option<StoreError>>,
    compaction_count: AtomicU64,
    /// The sequence number of the last batch that was applied to the database.
    last_batch_number: AtomicU64,
    sync_count: AtomicU64,
    log_files: LogFiles,
    // This field is dropped last, so that the directory stays locked until the database is closed.
    directory: DataDirectory,
}

/// The state that a write needs exclusive access to: the running total of stored bytes, and any compaction in
/// progress. The mutex around it also ensures that only one write runs at a time.
#[derive(Default)]
struct WriterState {
    live_byte_counter: LiveByteCounter,
    active_compaction: Option<ActiveCompaction>,
    last_compaction_sizes: CompactionSizes,
    /// The total size of the stored keys and values, in bytes, at the last periodic check for whether to
    /// compact.
    live_bytes_at_last_compaction_check: u64,
}

/// A store's disk usage and compaction statistics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreUsage {
    /// The disk space that the store uses, in bytes.
    pub disk_bytes: u64,
    /// The total size of the current keys and values, in bytes, without the space that a compaction could
    /// reclaim. It is `None` until a background scan has counted them after startup.
    pub live_bytes: Option<u64>,
    /// The number of compactions that have finished since the store was opened.
    pub compactions: u64,
    /// Whether a compaction is in progress.
    pub compacting: bool,
}

impl SledStore {
    /// Opens the store in `path`, or creates one if the directory is empty or missing.
    ///
    /// Returns an `Unusable` error if another process has the store open, or if the directory contains
    /// something other than a store. Returns a `Corrupt` error if the database cannot be read.
    pub fn open(path: impl AsRef<Path>, config: StoreConfig) -> Result<Arc<Self>, StoreError> {
        config.validate()?;
        let directory = DataDirectory::open(path.as_ref())?;
        let database = SledDatabase::open(&directory.current_database_path(), config.cache_bytes)?;
        let batch_number = layout::read_last_batch_number(&database)?;
        // Check before deleting anything, so that a database that sled has rolled back is rejected with its
        // directory intact.
        directory.check_no_synced_batches_lost(batch_number)?;
        directory.remove_stale_databases()?;
        let log_files = log_migration::open_or_migrate_log_files(&directory, &database)?;
        let store = Arc::new(Self {
            config,
            maintenance_lock: Mutex::new(()),
            writer_state: Mutex::default(),
            database: RwLock::new(database),
            first_write_error: Mutex::new(None),
            compaction_count: AtomicU64::new(0),
            last_batch_number: AtomicU64::new(batch_number),
            sync_count: AtomicU64::new(0),
            log_files,
            directory,
        });
        store.recover_large_batch(large_batch::LEGACY_JOURNAL_FORMAT)?;
        store.recover_large_batch(large_batch::CURRENT_JOURNAL_FORMAT)?;
        store.remove_migrated_log_blocks()?;
        Ok(store)
    }

    /// Returns the store's disk usage, for metrics and status reports.
    pub fn usage(&self) -> Result<StoreUsage, StoreError> {
        let disk_bytes = self.disk_bytes()?;
        let writer = self.writer_state.lock();
        Ok(StoreUsage {
            disk_bytes,
            live_bytes: writer
                .live_byte_counter
                .total_bytes()
                .map(|bytes| bytes + self.log_files.total_bytes()),
            compactions: self.compaction_count.load(Ordering::Relaxed),
            compacting: writer.active_compaction.is_some(),
        })
    }

    /// Returns the disk space used by the database and by any copy that a compaction is creating, in bytes.
    /// It excludes the log.
    fn database_bytes(&self) -> Result<u64, StoreError> {
        Ok(self.disk_bytes()?.saturating_sub(self.log_files.total_bytes()))
    }

    fn apply_to_database(&self, batch: Batch, on_progress: &dyn Fn(usize)) -> Result<(), StoreError> {
        let mut writer = self.writer_state.lock();
        self.check_no_earlier_write_error()?;
        if !large_batch::is_large_batch(&batch) {
            return self.apply_as_one_batch(&mut writer, batch);
        }
        let previous_batch_number = self.last_batch_number.load(Ordering::Acquire);
        let format = large_batch::CURRENT_JOURNAL_FORMAT;
        self.mark_failed_on_error(large_batch::save_journal(
            &self.directory.journal_path(format),
            previous_batch_number,
            &batch,
        ))?;
        let chunks = large_batch::split_into_chunks(batch, format);
        self.apply_large_batch_chunks(&mut writer, format, chunks, on_progress)
    }

    /// Applies the chunks of a large batch that is already saved in a journal file. Then syncs the database
    /// and removes the journal file.
    fn apply_large_batch_chunks(
        &self,
        writer: &mut WriterState,
        format: large_batch::LargeBatchJournalFormat,
        mut chunks: impl Iterator<Item = Batch>,
        on_progress: &dyn Fn(usize),
    ) -> Result<(), StoreError> {
        let mut change_count = 0;
        let applied = chunks.try_for_each(|chunk| {
            change_count += chunk.changes.len();
            self.apply_as_one_batch(writer, chunk).map(|()| on_progress(change_count))
        });
        // Recovery uses the batch number to determine which chunks are missing. No other batch may therefore
        // follow a failed chunk, even if only a read failed.
        self.mark_failed_on_error(applied.map_err(large_batch::convert_to_disk_failure_error))?;
        self.mark_failed_on_error(self.database.read().sync())?;
        self.mark_failed_on_error(large_batch::remove_journal(&self.directory.journal_path(format)))
    }

    /// Finishes applying a large batch that a crash interrupted, if there is one.
    fn recover_large_batch(&self, format: large_batch::LargeBatchJournalFormat) -> Result<(), StoreError> {
        let path = self.directory.journal_path(format);
        let mut writer = self.writer_state.lock();
        let missing = large_batch::load_journal(&path)?.and_then(|(previous_batch_number, batch)| {
            // Each chunk has its own batch number, so the last number shows how many chunks were applied.
            let applied =
                self.last_batch_number.load(Ordering::Acquire).checked_sub(previous_batch_number)?;
            Some(
                large_batch::split_into_chunks(batch, format)
                    .skip(usize::try_from(applied).unwrap_or(usize::MAX)),
            )
        });
        match missing {
            Some(pieces) => self.apply_large_batch_chunks(&mut writer, format, pieces, &|_| ()),
            None => large_batch::remove_journal(&path),
        }
    }

    fn apply_as_one_batch(&self, writer: &mut WriterState, batch: Batch) -> Result<(), StoreError> {
        let current = self.database.read();
        let number = self.last_batch_number.load(Ordering::Acquire) + 1;
        let plan = layout::plan_sled_writes(&current, batch, number)?;
        writer.apply_batch_to_compaction_target(&plan);
        self.mark_failed_on_error(current.apply(plan.sled_writes()))?;
        self.last_batch_number.store(number, Ordering::Release);
        writer.live_byte_counter.update_total_for_batch(&plan);
        Ok(())
    }

    fn check_no_earlier_write_error(&self) -> Result<(), StoreError> {
        self.first_write_error.lock().clone().map_or(Ok(()), Err)
    }

    /// Returns `result` unchanged. If it is an error, also marks the store as failed, so that all later
    /// writes and syncs fail.
    fn mark_failed_on_error<T>(&self, result: Result<T, StoreError>) -> Result<T, StoreError> {
        if let Err(error) = &result {
            self.first_write_error.lock().get_or_insert_with(|| error.clone());
        }
        result
    }
}

impl Store for SledStore {
    fn get(&self, tree: Tree, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        if tree == Tree::Log {
            return self.log_files.get(key);
        }
        if let Some(found) = layout::read_value(&self.database.read(), tree, key)? {
            return Ok(found);
        }
        // A concurrent write changed the chunks of a large value during the read. Retry while holding the
        // writer lock.
        let _writer = self.writer_state.lock();
        layout::read_value(&self.database.read(), tree, key)?
            .ok_or_else(|| layout::inconsistent_chunks_error(tree))
    }

    fn apply(&self, batch: Batch) -> Result<(), StoreError> {
        self.apply_with_progress(batch, &|_| ())
    }

    fn apply_with_progress(&self, batch: Batch, on_progress: &dyn Fn(usize)) -> Result<(), StoreError> {
        if !batch.is_log_batch()? {
            return self.apply_to_database(batch, on_progress);
        }
        self.check_no_earlier_write_error()?;
        self.mark_failed_on_error(self.log_files.apply(batch))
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
        if let Some(found) = layout::scan_entries(&self.database.read(), tree, from, to, items_max)? {
            return Ok(found);
        }
        let _writer = self.writer_state.lock();
        layout::scan_entries(&self.database.read(), tree, from, to, items_max)?
            .ok_or_else(|| layout::inconsistent_chunks_error(tree))
    }

    fn last_before(&self, tree: Tree, to: &[u8]) -> Result<Option<KeyValuePair>, StoreError> {
        if tree == Tree::Log {
            return self.log_files.read_last_block_before_key(to);
        }
        if let Some(found) = layout::last_entry_before(&self.database.read(), tree, to)? {
            return Ok(found);
        }
        let _writer = self.writer_state.lock();
        layout::last_entry_before(&self.database.read(), tree, to)?
            .ok_or_else(|| layout::inconsistent_chunks_error(tree))
    }

    fn sync(&self) -> Result<(), StoreError> {
        self.check_no_earlier_write_error()?;
        // Read the batch number before syncing, because a batch that is applied concurrently may not be
        // covered by this sync.
        let applied = self.last_batch_number.load(Ordering::Acquire);
        self.mark_failed_on_error(self.database.read().sync())?;
        // The initial syncs cover what a node writes at startup, such as its incarnation.
        let syncs = self.sync_count.fetch_add(1, Ordering::Relaxed) + 1;
        if syncs <= INITIAL_SYNCS_TO_RECORD_IN_FILE || syncs.is_multiple_of(SAVE_BATCH_NUMBER_EVERY_N_SYNCS) {
            self.mark_failed_on_error(self.directory.record_synced_batch(applied))?;
        }
        Ok(())
    }

    fn sync_log(&self) -> Result<(), StoreError> {
        self.check_no_earlier_write_error()?;
        self.mark_failed_on_error(self.log_files.sync())
    }

    fn disk_bytes(&self) -> Result<u64, StoreError> {
        self.directory.total_bytes()
    }

    fn free_bytes(&self) -> Result<Option<u64>, StoreError> {
        self.directory.free_bytes().map(Some)
    }

    fn compactions(&self) -> u64 {
        self.compaction_count.load(Ordering::Relaxed)
    }
}

impl Drop for SledStore {
    fn drop(&mut self) {
        // sled flushes its remaining data when it is closed. Sync explicitly, so that the `SYNCED` file can
        // be updated too.
        let result = self.sync_log().and_then(|()| self.database.read().sync());
        let result = result.and_then(|()| {
            self.directory.record_synced_batch(self.last_batch_number.load(Ordering::Acquire))
        });
        if let Err(error) = result {
            sojourn_base::warn!(%error, "the store was not closed cleanly");
        }
    }
}

impl WriterState {
    /// If a compaction is running, also applies a batch to the compaction's new database. If that fails, the
    /// compaction is aborted, but the batch is still written to the current database.
    fn apply_batch_to_compaction_target(&mut self, plan: &SledWritePlan) {
        if let Some(Err(error)) =
            self.active_compaction.as_ref().map(|copying| copying.apply_batch_to_copied_keys(plan))
        {
            sojourn_base::warn!(%error, "disk compaction aborted");
            self.active_compaction = None;
        }
    }
}
