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
mod old_log;
mod usage;

#[cfg(test)]
mod tests;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};

use compaction::{Compacted, Copying};
pub use compaction::{Progress, should_compact};
use database::Database;
use directory::Directory;
use layout::Plan;
use usage::LiveBytes;

use super::log_files::LogFiles;
use super::{Batch, Entry, Store, StoreConfig, StoreError, Tree};

/// The number of syncs after opening that each update the `SYNCED` file. After that, only one sync in
/// `SYNC_MARKER_INTERVAL` updates it.
const NOTED_SYNCS_FIRST: u64 = 8;
const NOTED_SYNCS_EVERY: u64 = 256;

/// A persistent store in one data directory, based on sled.
///
/// Writes are serialized, while reads normally wait only for the moment in which a compaction swaps
/// databases. After a write or sync fails, the disk's state is unknown, so all later writes and syncs fail
/// until the store is reopened.
pub struct SledStore {
    config: StoreConfig,
    // Lock order: `maintenance_lock`, `writer`, `database`.
    upkeep: Mutex<()>,
    writer: Mutex<Writer>,
    current: RwLock<Database>,
    failed: Mutex<Option<StoreError>>,
    compactions: AtomicU64,
    /// The sequence number of the last batch that was applied to the database.
    applied: AtomicU64,
    syncs: AtomicU64,
    log: LogFiles,
    // This field is dropped last, so that the directory stays locked until the database is closed.
    directory: Directory,
}

/// The compaction state that every write must keep up to date. Its mutex also serializes writes.
#[derive(Default)]
struct Writer {
    live: LiveBytes,
    copying: Option<Copying>,
    compacted: Compacted,
    /// The size of the live data at the previous compaction check, in bytes.
    checked_live_bytes: u64,
}

/// A store's disk usage and compaction statistics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreUsage {
    /// The disk space that the store uses, in bytes.
    pub disk_bytes: u64,
    /// The total size of all live keys and values, in bytes. It is `None` until they have been counted once
    /// after startup.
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
        let directory = Directory::open(path.as_ref())?;
        let database = Database::open(&directory.current(), config.cache_bytes)?;
        let batch_number = layout::batch_number(&database)?;
        // Check before deleting anything, so that a database that sled has rolled back is rejected with its
        // directory intact.
        directory.check_synced(batch_number)?;
        directory.remove_leftovers()?;
        let log = old_log::open_log(&directory, &database)?;
        let store = Arc::new(Self {
            config,
            upkeep: Mutex::new(()),
            writer: Mutex::default(),
            current: RwLock::new(database),
            failed: Mutex::new(None),
            compactions: AtomicU64::new(0),
            applied: AtomicU64::new(batch_number),
            syncs: AtomicU64::new(0),
            log,
            directory,
        });
        store.complete_large_batch(large_batch::BEFORE_FORMAT_5)?;
        store.complete_large_batch(large_batch::CURRENT)?;
        store.remove_old_log()?;
        Ok(store)
    }

    /// Returns the store's disk usage, for metrics and status reports.
    pub fn usage(&self) -> Result<StoreUsage, StoreError> {
        let disk_bytes = self.disk_bytes()?;
        let writer = self.writer.lock();
        Ok(StoreUsage {
            disk_bytes,
            live_bytes: writer.live.total().map(|bytes| bytes + self.log.bytes()),
            compactions: self.compactions.load(Ordering::Relaxed),
            compacting: writer.copying.is_some(),
        })
    }

    /// Returns the disk space used by the database and by any copy that a compaction is creating, in bytes.
    /// It excludes the log.
    fn database_bytes(&self) -> Result<u64, StoreError> {
        Ok(self.disk_bytes()?.saturating_sub(self.log.bytes()))
    }

    fn apply_to_database(&self, batch: Batch) -> Result<(), StoreError> {
        let mut writer = self.writer.lock();
        self.check_not_failed()?;
        if !large_batch::is_large(&batch) {
            return self.apply_whole(&mut writer, batch);
        }
        let (after, form) = (self.applied.load(Ordering::Acquire), large_batch::CURRENT);
        self.fail(large_batch::keep(&self.directory.large_batch(form), after, &batch))?;
        self.apply_in_pieces(&mut writer, form, large_batch::pieces(batch, form))
    }

    /// Applies the chunks of a journaled large batch, syncs them, and then removes the journal file.
    fn apply_in_pieces(
        &self,
        writer: &mut Writer,
        form: large_batch::Form,
        mut pieces: impl Iterator<Item = Batch>,
    ) -> Result<(), StoreError> {
        let applied = pieces.try_for_each(|piece| self.apply_whole(writer, piece));
        // Recovery uses the batch number to determine which chunks are missing. No other batch may therefore
        // follow a failed chunk, even if only a read failed.
        self.fail(applied.map_err(large_batch::interrupted))?;
        self.fail(self.current.read().sync())?;
        self.fail(large_batch::forget(&self.directory.large_batch(form)))
    }

    /// Finishes applying a large batch that a crash interrupted, if there is one.
    fn complete_large_batch(&self, form: large_batch::Form) -> Result<(), StoreError> {
        let path = self.directory.large_batch(form);
        let mut writer = self.writer.lock();
        let missing = large_batch::kept(&path)?.and_then(|(after, batch)| {
            // Each chunk has its own batch number, so the last number shows how many chunks were applied.
            let applied = self.applied.load(Ordering::Acquire).checked_sub(after)?;
            Some(large_batch::pieces(batch, form).skip(usize::try_from(applied).unwrap_or(usize::MAX)))
        });
        match missing {
            Some(pieces) => self.apply_in_pieces(&mut writer, form, pieces),
            None => large_batch::forget(&path),
        }
    }

    fn apply_whole(&self, writer: &mut Writer, batch: Batch) -> Result<(), StoreError> {
        let current = self.current.read();
        let number = self.applied.load(Ordering::Acquire) + 1;
        let plan = layout::plan(&current, batch, number)?;
        writer.mirror(&plan);
        self.fail(current.apply(plan.writes()))?;
        self.applied.store(number, Ordering::Release);
        writer.live.adjust(&plan);
        Ok(())
    }

    fn check_not_failed(&self) -> Result<(), StoreError> {
        self.failed.lock().clone().map_or(Ok(()), Err)
    }

    /// Returns `result` unchanged. If it is an error, also marks the store as failed, so that all later
    /// writes and syncs fail.
    fn fail<T>(&self, result: Result<T, StoreError>) -> Result<T, StoreError> {
        if let Err(error) = &result {
            self.failed.lock().get_or_insert_with(|| error.clone());
        }
        result
    }
}

impl Store for SledStore {
    fn get(&self, tree: Tree, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        if tree == Tree::Log {
            return self.log.get(key);
        }
        if let Some(found) = layout::get(&self.current.read(), tree, key)? {
            return Ok(found);
        }
        // A concurrent write changed the chunks of a large value during the read. Retry while holding the
        // writer lock.
        let _writer = self.writer.lock();
        layout::get(&self.current.read(), tree, key)?.ok_or_else(|| layout::torn(tree))
    }

    fn apply(&self, batch: Batch) -> Result<(), StoreError> {
        if !batch.is_of_log()? {
            return self.apply_to_database(batch);
        }
        self.check_not_failed()?;
        self.fail(self.log.apply(batch))
    }

    fn scan(&self, tree: Tree, from: &[u8], to: &[u8], items_max: usize) -> Result<Vec<Entry>, StoreError> {
        if tree == Tree::Log {
            return self.log.scan(from, to, items_max);
        }
        if let Some(found) = layout::scan(&self.current.read(), tree, from, to, items_max)? {
            return Ok(found);
        }
        let _writer = self.writer.lock();
        layout::scan(&self.current.read(), tree, from, to, items_max)?.ok_or_else(|| layout::torn(tree))
    }

    fn last_before(&self, tree: Tree, to: &[u8]) -> Result<Option<Entry>, StoreError> {
        if tree == Tree::Log {
            return self.log.last_before(to);
        }
        if let Some(found) = layout::last_before(&self.current.read(), tree, to)? {
            return Ok(found);
        }
        let _writer = self.writer.lock();
        layout::last_before(&self.current.read(), tree, to)?.ok_or_else(|| layout::torn(tree))
    }

    fn sync(&self) -> Result<(), StoreError> {
        self.check_not_failed()?;
        // Read the batch number before syncing, because a batch that is applied concurrently may not be
        // covered by this sync.
        let applied = self.applied.load(Ordering::Acquire);
        self.fail(self.current.read().sync())?;
        // The initial syncs cover what a node writes at startup, such as its incarnation.
        let syncs = self.syncs.fetch_add(1, Ordering::Relaxed) + 1;
        if syncs <= NOTED_SYNCS_FIRST || syncs.is_multiple_of(NOTED_SYNCS_EVERY) {
            self.fail(self.directory.note_synced(applied))?;
        }
        Ok(())
    }

    fn sync_log(&self) -> Result<(), StoreError> {
        self.check_not_failed()?;
        self.fail(self.log.sync())
    }

    fn disk_bytes(&self) -> Result<u64, StoreError> {
        self.directory.bytes()
    }

    fn free_bytes(&self) -> Result<Option<u64>, StoreError> {
        self.directory.free_bytes().map(Some)
    }

    fn compactions(&self) -> u64 {
        self.compactions.load(Ordering::Relaxed)
    }
}

impl Drop for SledStore {
    fn drop(&mut self) {
        // sled flushes its remaining data when it is closed. Sync explicitly, so that the `SYNCED` file can
        // be updated too.
        let noted = self.sync_log().and_then(|()| self.current.read().sync());
        let noted = noted.and_then(|()| self.directory.note_synced(self.applied.load(Ordering::Acquire)));
        if let Err(error) = noted {
            sojourn_base::warn!(%error, "the store was not closed cleanly");
        }
    }
}

impl Writer {
    /// Repeats a batch on the compaction's copy, if a compaction is in progress. The write does not depend on
    /// the copy, so a failure only aborts the compaction.
    fn mirror(&mut self, plan: &Plan) {
        if let Some(Err(error)) = self.copying.as_ref().map(|copying| copying.mirror(plan)) {
            sojourn_base::warn!(%error, "disk compaction aborted");
            self.copying = None;
        }
    }
}
