//! Migrates the log out of the database, where data formats 1 and 2 stored it.

use super::super::keys::BlockKey;
use super::super::log_files::LogFiles;
use super::super::{Batch, Store, StoreError, Tree};
use super::database::Database;
use super::directory::{DataDirectory, remove_directory};
use super::{SledStore, layout};

/// The number of blocks to copy or remove per batch.
const BLOCKS_PER_BATCH: usize = 64;

/// Opens the log files, and first copies the log blocks from the database if they have not been migrated yet.
///
/// The database keeps its blocks until [`SledStore::remove_migrated_blocks`] runs. After a crash, one
/// complete log therefore remains, and `CURRENT` says which one.
pub(super) fn open_log(directory: &DataDirectory, database: &Database) -> Result<LogFiles, StoreError> {
    if !directory.has_log_in_database() {
        return LogFiles::open(&directory.log_path());
    }
    // Discard whatever an interrupted migration left behind.
    remove_directory(&directory.log_path())?;
    let log = LogFiles::open(&directory.log_path())?;
    let mut from = Vec::new();
    loop {
        let keys = layout::scan_keys(database, Tree::Log, &from, &BlockKey::end(), BLOCKS_PER_BATCH)?;
        let Some(last) = keys.last() else { break };
        from = [last.as_slice(), &[0]].concat();
        let mut batch = Batch::default();
        for key in keys {
            match layout::get(database, Tree::Log, &key)? {
                Some(Some(block)) => batch.put(Tree::Log, key, block),
                // Peers have this block's entries, so it can be dropped, as at any other startup.
                _ => sojourn_base::warn!("skipping a corrupt log block"),
            }
        }
        log.apply(batch)?;
    }
    log.sync()?;
    directory.mark_log_migrated()?;
    Ok(log)
}

impl SledStore {
    /// Removes the log blocks that remain in the database after the migration.
    pub(super) fn remove_migrated_blocks(&self) -> Result<(), StoreError> {
        loop {
            let keys =
                layout::scan_keys(&self.database.read(), Tree::Log, &[], &BlockKey::end(), BLOCKS_PER_BATCH)?;
            if keys.is_empty() {
                return Ok(());
            }
            let mut batch = Batch::default();
            keys.into_iter().for_each(|key| batch.remove(Tree::Log, key));
            self.apply_to_database(batch)?;
            self.sync()?;
        }
    }
}
