//! The store on sled 0.34.
//!
//! All trees live in one sled tree, told apart by the first byte of the key, so
//! that one sled batch covers them all. What sled does not give is added around
//! it: a promise against power loss (`database`), values without blob files
//! (`layout`), a directory that two processes cannot share (`directory`), and
//! disk space that comes back (`compaction`).
//!
//! The log alone lies beside the database, in files that are only appended to: each write
//! goes there, and sled would write each of them several times.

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

/// Which syncs are noted beside the database: the first ones, and one of so many.
const NOTED_SYNCS_FIRST: u64 = 8;
const NOTED_SYNCS_EVERY: u64 = 256;

/// A store on one directory of a disk.
///
/// Writers take turns; readers wait only for the moment in which a compaction
/// swaps databases. After a write or sync has failed, the state of the disk is
/// unknown: every later write and sync fails until the store is opened again.
pub struct SledStore {
    config: StoreConfig,
    // Lock order: upkeep, writer, current.
    upkeep: Mutex<()>,
    writer: Mutex<Writer>,
    current: RwLock<Database>,
    failed: Mutex<Option<StoreError>>,
    compactions: AtomicU64,
    /// The number of the last batch.
    applied: AtomicU64,
    syncs: AtomicU64,
    log: LogFiles,
    // Last, so that the directory stays locked until the database is closed.
    directory: Directory,
}

/// What a writer must keep up to date beside the database.
#[derive(Default)]
struct Writer {
    live: LiveBytes,
    copying: Option<Copying>,
    compacted: Compacted,
    /// Live data when the need for a compaction was last checked.
    checked_live_bytes: u64,
}

/// How the disk is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreUsage {
    /// Bytes taken on disk.
    pub disk_bytes: u64,
    /// Bytes of keys and values that can be read; none until counted once after a start.
    pub live_bytes: Option<u64>,
    /// Compactions finished since the start.
    pub compactions: u64,
    /// Whether one is under way.
    pub compacting: bool,
}

impl SledStore {
    /// Opens the store in `path`, or creates it in an empty or missing directory.
    ///
    /// `Unusable` says that another process has it open, or that something else
    /// is in there; `Corrupt` that the database cannot be read.
    pub fn open(path: impl AsRef<Path>, config: StoreConfig) -> Result<Arc<Self>, StoreError> {
        config.validate()?;
        let directory = Directory::open(path.as_ref())?;
        let database = Database::open(&directory.current(), config.cache_bytes)?;
        let batch_number = layout::batch_number(&database)?;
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

    /// How the disk is used, for metrics and status.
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

    /// Bytes that the database takes, and the copy that a compaction makes of it.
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

    /// Applies pieces of a batch that is kept in a file until they are synced.
    fn apply_in_pieces(
        &self,
        writer: &mut Writer,
        form: large_batch::Form,
        mut pieces: impl Iterator<Item = Batch>,
    ) -> Result<(), StoreError> {
        let applied = pieces.try_for_each(|piece| self.apply_whole(writer, piece));
        // The next start tells by the number of batches which pieces are missing, so no other batch may follow a
        // piece that failed, not even if only a read did.
        self.fail(applied.map_err(large_batch::interrupted))?;
        self.fail(self.current.read().sync())?;
        self.fail(large_batch::forget(&self.directory.large_batch(form)))
    }

    /// Ends a large batch that a crash has interrupted.
    fn complete_large_batch(&self, form: large_batch::Form) -> Result<(), StoreError> {
        let path = self.directory.large_batch(form);
        let mut writer = self.writer.lock();
        let missing = large_batch::kept(&path)?.and_then(|(after, batch)| {
            // Each piece has a number of its own, so the last number tells how many are there.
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

    /// Remembers a failure after which the disk's state is unknown.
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
        // Pieces of a large value changed while they were read: without writers they hold still.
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
        let applied = self.applied.load(Ordering::Acquire);
        self.fail(self.current.read().sync())?;
        // The first ones cover what a node writes at its start.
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
        // sled writes what is left when it is closed; this adds the note of it.
        let noted = self.sync_log().and_then(|()| self.current.read().sync());
        let noted = noted.and_then(|()| self.directory.note_synced(self.applied.load(Ordering::Acquire)));
        if let Err(error) = noted {
            sojourn_base::warn!(%error, "the store was not closed cleanly");
        }
    }
}

impl Writer {
    /// Keeps a copy under way like the original. The write itself does not need
    /// the copy, so a failure only ends that.
    fn mirror(&mut self, plan: &Plan) {
        if let Some(Err(error)) = self.copying.as_ref().map(|copying| copying.mirror(plan)) {
            sojourn_base::warn!(%error, "disk compaction aborted");
            self.copying = None;
        }
    }
}
